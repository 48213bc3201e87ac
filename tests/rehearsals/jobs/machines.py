"""Servers and hosts, each with a wall clock that the test sets."""

import contextlib
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import Any

from tests.rehearsals.jobs.builds import HOSTS, JAVA, Release
from tests.support.product import ENVIRONMENT, QUORATE, serve, spawn

KINDS = ["rust", "cli", "gunicorn", "celery", "go", "spring"]
HOUR, DAY = 3600, 86400
ZOOKEEPER = [*JAVA, "-Dzookeeper.preAllocSize=1024", "-cp", "/usr/share/java/zookeeper.jar"]
ZOOKEEPER += ["org.apache.zookeeper.server.quorum.QuorumPeerMain"]


def shift_to(when: datetime) -> int:
    """Returns the shift with which a clock shows `when` now, or less than a second more."""
    return int(when.timestamp()) - int(time.time())


class Clock:
    """The file from which shift.c and shift.go read a machine's distance from the real time."""

    def __init__(self, file: Path, shim: Path, shift: int) -> None:
        self._file = file
        self.environment = {"LD_PRELOAD": str(shim), "CLOCK_FILE": str(file)}
        file.touch()
        self.set(shift)

    def set(self, shift: int) -> None:
        with self._file.open("r+b") as file:
            file.write(shift.to_bytes(8, sys.byteorder, signed=True))


class Servers:
    """Three servers on nine ports, with one clock."""

    def __init__(self, cleanup: ExitStack, directory: Path, port: int, clock: Clock, is_zookeeper: bool) -> None:
        self._cleanup, self._directory, self._ports, self.clock = cleanup, directory, range(port, port + 3), clock
        self._program = ZOOKEEPER if is_zookeeper else [QUORATE, "serve"]
        self.address = ",".join(f"127.0.0.1:{it}" for it in self._ports)
        self.start()

    def start(self) -> None:
        settings = ["clientPortAddress=127.0.0.1", "admin.enableServer=false", "maxClientCnxns=0"]
        settings += ["tickTime=2000", "initLimit=10", "syncLimit=5"]
        settings += [f"server.{n}=127.0.0.1:{it + 3}:{it + 6}" for n, it in enumerate(self._ports, 1)]
        options: dict[str, Any] = {"program": self._program, "env": ENVIRONMENT | self.clock.environment}
        self._processes = [
            serve(self._cleanup, self._directory / f"server-{n}", [*settings, f"clientPort={it}"], n, **options)
            for n, it in enumerate(self._ports, 1)
        ]

    def signal(self, number: int) -> None:
        for process in self._processes:
            process.send_signal(number)

    def are_serving(self) -> bool:
        try:
            for port in self._ports:
                with socket.create_connection(("127.0.0.1", port), 3) as server, server.makefile() as response:
                    server.sendall(b"srvr")
                    if "Mode: " not in response.read():
                        return False
        except OSError:
            return False
        return True


@dataclass(frozen=True)
class Deployment:
    release: Release
    every: int = DAY
    offset: int = 0
    catch_up: bool = True
    zone: str = "UTC"
    is_elected: bool = False
    # False for a Celery worker to which the test sends the tasks.
    has_beat: bool = True


class Host:
    """A service, or a crontab line that the test fires. Its name begins with its job's."""

    def __init__(self, name: str, kind: str, directory: Path, clock: Clock, deployment: Deployment, **env: str) -> None:
        self.name, self.job, self.kind, self.clock = name, name.partition(".")[0], kind, clock
        self.deployment, self._directory, self._env = deployment, directory, env
        self.processes: list[subprocess.Popen[str]] = []
        self.cleanup = ExitStack()
        self._starts = 0

    def __repr__(self) -> str:
        return self.name

    @property
    def is_cron(self) -> bool:
        return self.kind == "cli" or (self.kind == "rust" and not self.deployment.release.rust_host)

    @property
    def home(self) -> Path:
        """Each start has a new directory, as in a container."""
        return self._directory / f"{self.name}-{self._starts}"

    @property
    def log(self) -> str:
        return (self.home / "log").read_text(errors="replace")

    @property
    def is_running(self) -> bool:
        return any(it.poll() is None for it in self.processes)

    def is_ready(self) -> bool:
        return self.is_cron or self.log.count("the host is ready") >= (2 if self.kind == "gunicorn" else 1)

    def start(self, **changes: Any) -> None:
        self.deployment, self._starts, self.processes = replace(self.deployment, **changes), self._starts + 1, []
        self.home.mkdir()
        (self.home / "log").touch()
        if not self.is_cron:
            self.processes.append(self.spawn(self._command()))

    def fire(self, *flags: str) -> subprocess.Popen[str]:
        """Runs the crontab line once."""
        it = self.deployment
        schedule = flags or (f"--every={it.every}s", *[f"--offset={it.offset}s"] * bool(it.offset))
        catch_up = ["--catch-up"] * (it.catch_up and it.release.can_catch_up)
        election = [it.release.cli, "elect", f"/leaders/{self.job}", "--"] * it.is_elected
        lock = [it.release.cli, "lock", f"/jobs/{self.job}", *schedule, *catch_up, "--", HOSTS / "bill.sh"]
        self.processes.append(self.spawn([*election, *lock]))
        return self.processes[-1]

    def set_clock(self, shift: int) -> None:
        """A crontab fires once after each step of its clock."""
        self.clock.set(shift)
        if self.is_cron:
            self.fire()

    def terminate(self) -> None:
        for process in self.processes:
            process.terminate()

    def signal(self, number: int) -> None:
        """Also reaches the workers."""
        for process in self.processes:
            _signal_group(process, number)

    def serves_http(self) -> bool:
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as web, contextlib.chdir(self.home):
            web.settimeout(3)
            web.connect("web.socket")
            web.sendall(b"GET / HTTP/1.0\r\n\r\n")
            return b" 200 " in web.recv(100)
        return False

    def _command(self) -> Sequence[object]:
        release, python = self.deployment.release, [sys.executable, "-m"]
        beat = "--beat" if self.deployment.has_beat else "--concurrency=1"
        uvicorn = "--worker-class=uvicorn_worker.UvicornWorker"
        commands: dict[str, Sequence[object]] = {
            "rust": [release.rust_host],
            "gunicorn": [*python, "gunicorn", "web:app", uvicorn, "--workers=2", "--bind=unix:web.socket"],
            "celery": [*python, "celery", "--app=tasks", "worker", beat],
            "go": [release.built / "go"],
            "spring": release.spring,
        }
        return commands[self.kind]

    def spawn(self, words: Sequence[object]) -> subprocess.Popen[str]:
        it = self.deployment
        env = ENVIRONMENT | self._env | self.clock.environment | {"HOST": self.name, "JOB": f"/jobs/{self.job}"}
        env |= {"EVERY": str(it.every), "OFFSET": str(it.offset), "TZ": it.zone, "HOME": str(self.home)}
        env |= {"PYTHONPATH": it.release.python_path, "PYTHONUNBUFFERED": "1"}
        env |= {"CATCH_UP": "1"} if it.catch_up and it.release.can_catch_up else {}
        env |= {"ELECTION": f"/leaders/{self.job}"} if it.is_elected else {}
        process = spawn(self.cleanup, words, self.home / "log", env=env, cwd=self.home, process_group=0)
        self.cleanup.callback(_signal_group, process, signal.SIGKILL)
        return process


def _signal_group(process: subprocess.Popen[str], number: int) -> None:
    # The ID of a process that has been reaped may belong to another program.
    if process.poll() is None:
        os.killpg(process.pid, number)
