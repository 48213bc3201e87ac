"""A pod's volumes, as directories with the owners and modes that a kubelet gives them."""

import base64
import os
import stat
from pathlib import Path

from .control_plane import Object


def replace(path: Path, data: bytes, mode: int = 0o644, group: int = 0) -> None:
    """Replaces a file atomically, if it differs."""
    if not path.exists() or path.read_bytes() != data:
        new = path.with_name(f"..{path.name}")
        new.write_bytes(data)
        new.chmod(mode)
        os.chown(new, 0, group)
        new.rename(path)


def project(directory: Path, source: Object, resource: Object | None, group: int | None) -> None:
    """Updates the files of a ConfigMap or a Secret."""
    decode = base64.b64decode if "secretName" in source else str.encode
    files = {name: decode(text) for name, text in (resource or {}).get("data", {}).items()}
    if "items" in source:
        files = {it["path"]: files[it["key"]] for it in source["items"]}
    for name, data in files.items():
        replace(directory / name, data, source["defaultMode"], group or 0)
    for path in directory.iterdir():
        if path.name not in files:
            path.unlink()


def apply_fs_group(directory: Path, security: Object) -> None:
    """A new volume belongs to root, so only `fsGroup` lets the pod write to it."""
    if "fsGroup" not in security:
        return
    if security.get("fsGroupChangePolicy") == "OnRootMismatch" and directory.stat().st_gid == security["fsGroup"]:
        return
    for path in [directory, *directory.rglob("*")]:
        os.chown(path, -1, security["fsGroup"])
        path.chmod(path.stat().st_mode | (stat.S_ISGID | 0o770 if path.is_dir() else 0o660))
