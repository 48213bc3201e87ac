"""A stand-in for a container engine: the image's files, in namespaces and a memory cgroup of their own."""

import itertools
import json
import os
import subprocess
import sys
import tarfile
from contextlib import ExitStack
from pathlib import Path

from tests.support.product import ROOT, spawn

from .control_plane import ADDRESS, Object, until
from .enter import libc

CLONE_NEWNET = 0x40000000
IS_CGROUP_V1 = Path("/sys/fs/cgroup/memory/memory.limit_in_bytes").exists()
CGROUPS = Path("/sys/fs/cgroup/memory" if IS_CGROUP_V1 else "/sys/fs/cgroup")
ENTER = [sys.executable, "-IS", str(Path(__file__).with_name("enter.py"))]
_numbers = itertools.count()


def ip(*commands: str, pid: int | None = None) -> None:
    inside = ["nsenter", f"--target={pid}", "--net"] if pid else []
    subprocess.run([*inside, "ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def isolate_network() -> None:
    """Moves this thread, and all that it starts later, into a network that has only loopback and the pods."""
    libc("unshare", CLONE_NEWNET)
    # Without an address of its own, a bridge takes one from its ports, and loses it with that port.
    ip("link set lo up", "link add pods address 02:00:00:00:00:01 up type bridge", f"address add {ADDRESS}/16 dev pods")


def _own_cgroup() -> Path:
    groups = dict(it.split(":", 2)[1:] for it in Path("/proc/self/cgroup").read_text().splitlines())
    return CGROUPS / groups["memory" if IS_CGROUP_V1 else ""].lstrip("/")


class Image:
    """The project's image, built around an empty file. A container mounts the binary of its tag there."""

    def __init__(self, work: Path, binaries: dict[str, str]) -> None:
        self.binaries = binaries
        subprocess.run([ROOT / "packaging/image", os.devnull, "test", work / "image.tar", os.devnull], check=True)
        with tarfile.open(work / "image.tar") as archive:
            archive.extractall(work)
        [manifest] = json.loads((work / "manifest.json").read_text())
        self.config = json.loads((work / manifest["Config"]).read_text())["config"]
        self.layer = work / manifest["Layers"][0]


class Container:
    """Its address and files last until `cleanup`, across restarts of its process."""

    def __init__(self, cleanup: ExitStack, directory: Path, image: Image) -> None:
        self.cleanup, self.image = cleanup, image
        self.root, self.log, self.spec = directory / "root", directory / "log", directory / "spec.json"
        with tarfile.open(image.layer) as layer:
            # The default filter would discard the image's owners and modes.
            layer.extractall(self.root, numeric_owner=True, filter="fully_trusted")
        number = next(_numbers)
        self.address, self.link = f"10.9.{1 + number // 250}.{1 + number % 250}", f"pod{number}"
        self.cgroup = _own_cgroup() / f"quorate-chart-{os.getpid()}-{number}"
        self.cgroup.mkdir()
        cleanup.callback(until, "the cgroup is empty", self._remove_cgroup)
        holder = ["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"]
        self.network = spawn(cleanup, holder, self.log, stdout=subprocess.PIPE)
        assert self.network.stdout
        self.network.stdout.readline()
        ip(f"link add {self.link} master pods up type veth peer name eth0 netns {self.network.pid}")
        ip(f"address add {self.address}/16 dev eth0", "link set eth0 up", "link set lo up", pid=self.network.pid)

    def _remove_cgroup(self) -> bool:
        self.cgroup.rmdir()
        return True

    def configure(self, manifest: Object, volumes: dict[str, Path], process: Object) -> None:
        """`manifest` is a pod's container. `process` has the host name, IDs and environment for enter.py."""
        if limit := manifest["resources"].get("limits", {}).get("memory"):
            file = "memory.limit_in_bytes" if IS_CGROUP_V1 else "memory.max"
            (self.cgroup / file).write_text(limit.removesuffix("i"))
        mounts = {"/": (self.root, manifest["securityContext"].get("readOnlyRootFilesystem", False))}
        # A debug binary needs the host's shared libraries.
        mounts |= {it: (Path(it), True) for it in ("/proc", "/dev", "/lib", "/lib64") if Path(it).exists()}
        mounts[str(CGROUPS)] = (self.cgroup, True)
        mounts |= {it["mountPath"]: (volumes[it["name"]], it.get("readOnly", False)) for it in manifest["volumeMounts"]}
        for target in mounts:
            Path(f"{self.root}{target}").mkdir(parents=True, exist_ok=True)
        mounts["/bin/quorate"] = (Path(self.image.binaries[manifest["image"].rpartition(":")[2]]), True)
        spec = process | {
            "root": self.root,
            "mounts": mounts,
            "cgroup": self.cgroup,
            "directory": self.image.config["WorkingDir"],
            "environment": dict(it.split("=", 1) for it in self.image.config["Env"]) | process["environment"],
        }
        self.spec.write_text(json.dumps(spec, default=str))

    def start(self, command: list[str]) -> None:
        isolate = f"nsenter --target={self.network.pid} --net unshare --uts --pid --mount-proc --kill-child".split()
        self.process = spawn(self.cleanup, [*isolate, *ENTER, "create", self.spec, *command], self.log)
        until("the container starts", lambda: self.process.poll() is not None or self._has_started())

    def _has_started(self) -> bool:
        return Path(f"/proc/{self.pid()}/exe").readlink().name == "quorate"

    def pid(self) -> int:
        if child := Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text():
            return int(child)
        raise ProcessLookupError(f"the container of {self.log} is not running")

    def execute(self, command: list[str], stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        join = f"nsenter --target={self.pid()} --net --uts --pid --mount".split()
        words = [*join, *ENTER, "join", str(self.spec), *command]
        return subprocess.run(words, input=stdin, capture_output=True, check=False)

    def set_reachable(self, is_reachable: bool) -> None:
        ip(f"link set {self.link} {'up' if is_reachable else 'down'}")
