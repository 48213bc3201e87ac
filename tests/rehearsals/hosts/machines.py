"""Debian hosts with their own systemd, users, disk and address, on a network that has no route to anything else.

To use the hosts by hand, run `python3 -m tests.rehearsals.hosts.machines [FILE...]` as root. It copies the files, such
as the Debian package, to every host, prints how to log in, and deletes the hosts on Ctrl-C or SIGTERM.
"""

import fcntl
import hashlib
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
# `ops` is the operator's workstation. It also runs the applications and Prometheus, and has the network's bridge.
ADDRESSES = {"ops": "10.0.0.100", "zk1": "10.0.0.1", "zk2": "10.0.0.2", "zk3": "10.0.0.3", "zk4": "10.0.0.4"}
OPERATOR = "alice"
HOME = f"/home/{OPERATOR}"
TIMEOUT_SECONDS = 120
# A server that also has ZooKeeper and the operator's tools, and one with little more than systemd.
FULL = "dbus iproute2 curl netcat-openbsd openssl procps zookeeperd prometheus python3-kazoo"
MINIMAL = ""
PROVISION = f"""
printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
mount -t proc proc /proc
apt-get install -y -qq --no-install-recommends -o Dpkg::Options::=--force-unsafe-io systemd-sysv sudo adduser "$@"
apt-get clean
rm /usr/sbin/policy-rc.d
[ $# = 0 ] || systemctl disable zookeeper prometheus
systemctl mask timers.target getty.target systemd-sysctl systemd-binfmt systemd-logind
useradd --create-home --shell /bin/bash {OPERATOR}
echo '{OPERATOR} ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/operator
: >/etc/resolv.conf
"""


def until[T](probe: Callable[[], T], what: str) -> T:
    """Polls until the probe returns a true value."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (value := probe()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.3)
    return value


def image(packages: str) -> Path:
    """Returns the root directory that hosts start from, and builds it on first use."""
    directory = ROOT / "target/hosts"
    directory.mkdir(parents=True, exist_ok=True)
    root = directory / hashlib.sha256((PROVISION + packages).encode()).hexdigest()[:12]
    ready = root / ".ready"
    with open(directory / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not ready.exists():
            shutil.rmtree(root, ignore_errors=True)
            variables = ["DEBIAN_FRONTEND=noninteractive", "LC_ALL=C", "TMPDIR=/tmp"]
            isolated = ["unshare", "--mount", "--pid", "--kill-child", "env", *variables]
            subprocess.run([*isolated, "debootstrap", "--variant=minbase", "bookworm", root], check=True)
            subprocess.run([*isolated, "chroot", root, "sh", "-ec", PROVISION, "sh", *packages.split()], check=True)
            ready.touch()
    return root


def own_cgroup() -> Path:
    mount = subprocess.check_output(["findmnt", "-nf", "-t", "cgroup2", "-o", "TARGET"], text=True).strip()
    return Path(mount, Path("/proc/self/cgroup").read_text().rpartition("0::/")[2].strip())


class Host:
    """One machine. Commands run as the operator, who has `sudo` and no other privilege."""

    def __init__(self, name: str, directory: Path, switch: Host | None = None, packages: str = FULL) -> None:
        self.name = name
        self.directory = directory
        self.switch = switch
        self.packages = packages
        self.environment = {"HOME": HOME, "USER": OPERATOR, "PATH": "/usr/local/bin:/usr/bin:/bin", "LANG": "C.UTF-8"}
        self.pid = 0
        self._power = ExitStack()

    def boot(self) -> None:
        root = image(self.packages)
        cgroup = Path(tempfile.mkdtemp(prefix=f"quorate-{self.name}-", dir=own_cgroup()))
        cgroup.chmod(0o755)
        self._power.callback(_remove_cgroup, cgroup)
        enter_cgroup = ["sh", "-ec", 'echo $$ >"$0"; exec "$@"', f"{cgroup}/cgroup.procs"]
        # The host also goes down if this process is killed.
        unshare = "setpriv --pdeathsig KILL unshare --mount --uts --ipc --net --pid --cgroup --kill-child"
        command = [*enter_cgroup, *unshare.split(), f"{HERE}/boot", str(root), str(self.directory), self.name]
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, process_group=0)
        self._power.callback(process.wait)
        self._power.callback(process.kill)

        def systemd() -> str:
            assert process.poll() is None, f"{self.name} failed to boot"
            pid = subprocess.run(["pgrep", "-x", "-P", str(process.pid), "systemd"], capture_output=True, check=False)
            return pid.stdout.decode()

        self.pid = int(until(systemd, f"systemd on {self.name}"))
        names = "".join(f"{address} {name}\n" for name, address in ADDRESSES.items())
        self.path("/etc/hosts").write_text(f"127.0.0.1 localhost\n{names}")
        if self.switch:
            port = f"veth{self.pid}"
            self.switch._ip(f"link add {port} up master eth0 type veth peer eth0 netns {self.pid}")
            self._power.callback(self.switch._ip, f"link delete {port}")
        else:
            self._ip("link add eth0 type bridge")
        self._ip(f"address add {ADDRESSES[self.name]}/24 dev eth0")
        self._ip(f"link set eth0 address 02:00:00:00:00:0{list(ADDRESSES).index(self.name)} up")
        self.wait("sudo systemctl is-active basic.target")

    def power_off(self) -> None:
        self._power.close()
        self.pid = 0

    def replace(self) -> None:
        """Replaces the machine with a new one of the same name and address."""
        self.power_off()
        shutil.rmtree(self.directory)
        self.boot()

    def _ip(self, arguments: str) -> None:
        subprocess.run(["nsenter", f"--target={self.pid}", "--net", "ip", *arguments.split()], check=True)

    def path(self, path: str) -> Path:
        """Returns where this process sees a file of the host. The path must not contain an absolute symbolic link."""
        return Path(f"/proc/{self.pid}/root{Path(HOME, path)}")

    def login(self) -> list[str]:
        """Returns the command that starts the operator's shell."""
        enter = f"nsenter --target={self.pid} --all setpriv --reuid={OPERATOR} --regid={OPERATOR} --init-groups"
        return [*enter.split(), "env", "-i", "-C", HOME, *map("=".join, self.environment.items()), "bash"]

    def attempt(self, script: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        command = [*self.login(), "-eo", "pipefail", "-c", script]
        return subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False, umask=0o022
        )

    def run(self, script: str, stdin: str = "", code: int = 0) -> str:
        """Runs a script that must exit with `code`, and returns its output. The test's report has a transcript."""
        print(f"{time.strftime('%T')} {self.name}$ {script.strip()}", flush=True)
        result = self.attempt(script, stdin)
        print(result.stdout + result.stderr, end="", flush=True)
        assert result.returncode == code, f"{self.name}: exit code {result.returncode}: {script}\n{result.stderr}"
        return result.stdout.strip()

    def wait(self, script: str) -> None:
        """Repeats a script until it succeeds."""
        try:
            until(lambda: self.attempt(script).returncode == 0, f"{script} on {self.name}")
        except AssertionError as error:
            last = self.attempt(script)
            error.add_note(last.stdout + last.stderr)
            raise

    def write(self, path: str, text: str) -> None:
        """Writes a file as `sudoedit` would: an existing file keeps its owner and mode."""
        self.run(f"sudo tee {path} >/dev/null", text)

    def upload(self, file: Path, name: str = "") -> None:
        """Copies a file to the operator's home directory, as `scp` would."""
        home = self.path(HOME).stat()
        shutil.chown(shutil.copy(file, self.path(name or file.name)), home.st_uid, home.st_gid)


def _remove_cgroup(cgroup: Path) -> None:
    until(lambda: "populated 0" in (cgroup / "cgroup.events").read_text(), f"the processes in {cgroup} to exit")
    for directory in sorted(cgroup.glob("**/"), reverse=True):
        directory.rmdir()


@contextmanager
def network(directory: Path) -> Iterator[dict[str, Host]]:
    """Boots all hosts, with their disks in `directory`."""
    hosts: dict[str, Host] = {}
    with ExitStack() as stack:
        for name in ADDRESSES:
            host = hosts[name] = Host(name, directory / name, hosts.get("ops"))
            stack.callback(host.power_off)
            host.boot()
        yield hosts


def main() -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(KeyboardInterrupt), tempfile.TemporaryDirectory() as directory, network(Path(directory)) as hosts:
        for host in hosts.values():
            for file in sys.argv[1:]:
                host.upload(Path(file))
            print(f"{host.name}: {shlex.join(host.login())}", flush=True)
        signal.pause()


if __name__ == "__main__":
    main()
