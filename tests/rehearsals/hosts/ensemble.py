"""What an operator does in several guides, and the clients that judge the result."""

import re
import subprocess
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from tests.rehearsals.guides import fill, section
from tests.rehearsals.hosts.machines import HERE, TIMEOUT_SECONDS, Host, until

CONFIG = "/etc/quorate/zoo.cfg"
RECOVERY = "guides/disaster-recovery.md"


def install(host: Host, package: Path) -> None:
    host.upload(package, "quorate.deb")
    step = section("guides/upgrade.md", "Rolling upgrade").command("dpkg")
    host.run(fill(step, {"quorate_VERSION_amd64.deb": "quorate.deb"}))


def edit(host: Host, add: str = "", remove: Sequence[str] = ()) -> None:
    """Removes keys from zoo.cfg, and appends lines."""
    print(f"{host.name}: zoo.cfg loses {list(remove)}, and gains {add.split()}")
    kept = [it for it in host.path(CONFIG).read_text().splitlines() if it.partition("=")[0] not in remove]
    host.write(CONFIG, "\n".join([*kept, *add.splitlines(), ""]))


def prepare_data_directory(host: Host, data: str = "/var/lib/quorate") -> None:
    step = section(RECOVERY, "Replace a failed disk or machine").block("myid")
    host.run(fill(step, {"/var/lib/quorate": data, "echo 2": f"echo {host.name[-1]}"}))


def rejoin(host: Host) -> None:
    host.run(section(RECOVERY, "Replace a failed disk or machine").command("readyz"))


def empty(host: Host) -> None:
    host.run(section(RECOVERY, "Empty a server").block())


class Ensemble:
    """The servers zk1 to zk3, a spare machine, and the operator's workstation."""

    def __init__(self, hosts: dict[str, Host], package: Path) -> None:
        self.ops = hosts["ops"]
        self.servers = [hosts["zk1"], hosts["zk2"], hosts["zk3"]]
        self.spare = hosts["zk4"]
        self.package = package
        # Variables in which applications differ from the operator.
        self.application = ""
        self._highest_token = 0
        install(self.ops, package)
        self.ops.upload(HERE / "application.py")
        export(self.ops, section("guides/deploy.md", "Verify the deployment").command("export"))

    def everywhere(self, script: str) -> list[str]:
        with ThreadPoolExecutor() as pool:
            return list(pool.map(lambda host: host.run(script), self.servers))

    def wait_until_healthy(self) -> None:
        self.ops.wait("quorate health --require-all")

    def leader(self) -> Host:
        def find() -> list[Host]:
            rows = self.ops.attempt("quorate status --output csv").stdout
            return [it for it in self.servers if re.search(rf"{it.name}:2181.*,leader,", rows)]

        return until(find, "a leader")[0]

    def roll(self, add: str = "", remove: Sequence[str] = (), package: Path | None = None) -> None:
        """Does a rolling restart, with an edit of zoo.cfg or another package."""
        leader = self.leader()
        for host in sorted(self.servers, key=lambda it: it is leader):
            edit(host, add, remove)
            if package:
                install(host, package)
            host.run(section("guides/upgrade.md", "Rolling upgrade").command("drain"))

    def _observe(self, token: int) -> None:
        assert token > self._highest_token, f"token {token:#x} follows {self._highest_token:#x}"
        self._highest_token = token

    @contextmanager
    def holding_a_lock(self, session_seconds: int = 15) -> Iterator[None]:
        """Checks that a job keeps its lock, its session and its acknowledged writes, and that tokens only increase.

        `quorate lock` stops the job if no server responds for two thirds of the session timeout.
        """
        lock = f"{self.application} quorate lock /jobs/lock"
        script = f"{lock} --session-timeout {session_seconds}s -- python3 application.py >job.out 2>job.err"
        self.ops.run(": >job.out 2>job.err")
        job = subprocess.Popen([*self.ops.login(), "-c", script], stdin=subprocess.PIPE)

        def lines() -> list[str]:
            return self.ops.path("job.out").read_text().splitlines()

        def wait_for_writes() -> None:
            count = len(lines()) + 3
            until(lambda: job.poll() is not None or len(lines()) >= count, "the job's writes")
            assert job.poll() is None, self.ops.path("job.err").read_text()

        try:
            wait_for_writes()
            yield
            wait_for_writes()
            self.ops.run(f"{lock} --wait 0 -- true", code=124)
        finally:
            job.communicate(timeout=TIMEOUT_SECONDS)
        assert job.returncode == 0, self.ops.path("job.err").read_text()
        paths, tokens = zip(*map(str.split, lines()), strict=True)
        for token in tokens:
            self._observe(int(token))
        stored = self.ops.attempt("quorate ls /jobs/done --output raw").stdout.split()
        assert {Path(it).name for it in paths[1:]} <= set(stored), "acknowledged writes were lost"

    def take_the_lock(self) -> None:
        with self.holding_a_lock():
            pass


def export(host: Host, command: str) -> None:
    """Runs an `export` command, and keeps its variables for the operator's later commands."""
    for line in host.run(f"{command}\nenv | grep ^QUORATE_").splitlines():
        name, _, value = line.partition("=")
        host.environment[name] = value
