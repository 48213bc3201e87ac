"""Verifies and unpacks the files of a release. As a program, prints the directory for their results."""

import hashlib
import platform
import re
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

from commands import ROOT

FILES = ROOT / "target/release-files"
# These can change after the build. Everything else ships: in the files, or as source, like the libraries and the chart.
NOT_SHIPPED = [
    *("*.md", "docs", "tests", "*/tests/*", "*/src/test/*", "*_test.go", ".ci", ".config", ".github"),
    *("justfile", ".cargo/runner", "ruff.toml", "sdk/check", "sdk/conformance", "sdk/pages", "examples/try"),
    *("packaging/try-*", "packaging/helm/check"),
]


class Unusable(Exception):
    def __init__(self, reason: str) -> None:
        super().__init__(f"cannot check the release files: {reason}; commit your changes and run `just release`")


def checksums(files: Path) -> dict[str, str]:
    lines = (files / "SHA256SUMS").read_text().splitlines()
    return {name: checksum for checksum, _, name in (line.partition("  ") for line in lines)}


def find(files: Path, pattern: str) -> Path:
    found = [files / name for name in checksums(files) if Path(name).match(pattern)]
    if len(found) != 1:
        raise Unusable(f"{files}/SHA256SUMS lists {len(found)} files named {pattern} instead of one")
    return found[0]


def verify() -> Path:
    """Returns a directory that is named after the files' checksums, and has the archive's binary in `bin`."""
    for name, checksum in checksums(FILES).items():
        if not (FILES / name).is_file() or hashlib.sha256((FILES / name).read_bytes()).hexdigest() != checksum:
            raise Unusable(f"{FILES / name} does not match SHA256SUMS")
    directory = ROOT / "target/release-check" / hashlib.sha256((FILES / "SHA256SUMS").read_bytes()).hexdigest()[:16]
    binary = directory / "bin/quorate"
    if not binary.exists():
        _unpack(find(FILES, f"*-{platform.machine()}-linux.tar.gz"), binary)
    _require_same_sources(subprocess.check_output([binary, "--version"], text=True).strip())
    return directory


def _unpack(archive: Path, binary: Path) -> None:
    binary.parent.mkdir(parents=True, exist_ok=True)
    partial = binary.with_suffix(".partial")
    with tarfile.open(archive) as files, open(partial, "wb") as output:
        member = files.extractfile(f"{archive.name.removesuffix('.tar.gz')}/bin/quorate")
        assert member
        shutil.copyfileobj(member, output)
    partial.chmod(0o755)
    partial.replace(binary)


def _require_same_sources(version: str) -> None:
    """Some suites build the working tree, so their results describe the files only while the sources are the same."""
    commit = re.search(r"\(([0-9a-f]+)\)", version)
    if not commit:
        raise Unusable(f"'{version}' was not built from a commit")
    diff = ["git", "diff", "--name-only", commit[1], "--", *(f":!{it}" for it in NOT_SHIPPED)]
    changes = subprocess.run(diff, cwd=ROOT, capture_output=True, text=True, check=False)
    if changes.returncode:
        raise Unusable(f"git cannot find the commit of '{version}': {changes.stderr.strip()}")
    if changes.stdout:
        raise Unusable(f"{changes.stdout.splitlines()[0]} has changed since '{version}' was built")


if __name__ == "__main__":
    try:
        print(verify())
    except Unusable as error:
        sys.exit(str(error))
