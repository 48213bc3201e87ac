"""The servers, the hosts and the ledger of one test. Every wait also supervises the hosts and judges the ledger."""

import contextlib
import itertools
import os
import signal
import socket
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

from tests.rehearsals.jobs.builds import REDIS, Release
from tests.rehearsals.jobs.ledger import Attempt, Ledger
from tests.rehearsals.jobs.machines import Clock, Deployment, Host, Servers, shift_to
from tests.support.product import spawn

# Long enough for every idle host to call its job again.
LINGER_S = 2


def _reserve_ports() -> socket.socket:
    """Returns the ledger's listener, which also reserves the next ten ports among concurrent rehearsals."""
    for port in range(28000, 29000, 20):
        with contextlib.suppress(OSError):
            return socket.create_server(("127.0.0.1", port))
    raise AssertionError("the ports from 28000 are in use")


class Fleet:
    def __init__(self, cleanup: ExitStack, directory: Path, shim: Path, release: Release) -> None:
        self._cleanup, self._directory, self._shim, self._release = cleanup, directory, shim, release
        listener = cleanup.enter_context(_reserve_ports())
        cleanup.callback(listener.shutdown, socket.SHUT_RDWR)
        self._port, self._began = listener.getsockname()[1], time.monotonic()
        self.ledger = Ledger(listener)
        self.hosts: list[Host] = []
        # The periods that each job may have begun. None allows any.
        self.due: dict[str, set[str] | None] = defaultdict(set)
        # The hosts that may exit once, and are then restarted.
        self.may_exit: set[str] = set()
        self._stopping: list[Host] = []
        self._numbers = itertools.count()

    def start_servers(self, when: datetime, is_zookeeper: bool = False) -> None:
        self.shift = shift_to(when)
        self.servers = Servers(self._cleanup, self._directory, self._port + 1, self._clock("servers"), is_zookeeper)
        broker = [REDIS, "--bind", "127.0.0.1", "--port", self._port + 10, "--databases", 100, "--save", ""]
        spawn(self._cleanup, broker, self._directory / "redis.log", cwd=self._directory)
        self.until("the servers to start", self.servers.are_serving)

    def _clock(self, name: str) -> Clock:
        return Clock(self._directory / f"{name}.clock", self._shim, self.shift)

    def add(self, job: str, kind: str, **settings: Any) -> Host:
        number = next(self._numbers)
        name = f"{job}.{kind}-{number}"
        deployment = replace(Deployment(self._release), **settings)
        env = {"QUORATE_SERVER": self.servers.address, "LEDGER": f"127.0.0.1:{self._port}"}
        env |= {"CELERY_BROKER_URL": f"redis://127.0.0.1:{self._port + 10}/{number}"}
        host = Host(name, kind, self._directory, self._clock(name), deployment, **env)
        self._cleanup.enter_context(host.cleanup)
        self.hosts.append(host)
        host.start()
        return host

    @property
    def jobs(self) -> list[str]:
        return list(dict.fromkeys(it.job for it in self.hosts))

    def of(self, job: str) -> list[Host]:
        return [it for it in self.hosts if it.job == job]

    def runner(self, attempt: Attempt) -> Host:
        return next(it for it in self.hosts if it.name == attempt.host)

    def note(self, text: str) -> None:
        print(f"{time.monotonic() - self._began:5.0f} s  {text}")

    def until(self, what: str, condition: Callable[[], object], limit_s: float = 90) -> None:
        deadline = time.monotonic() + limit_s
        while not condition():
            self.judge()
            assert time.monotonic() < deadline, f"timed out waiting for {what}; see {self._directory}"
            time.sleep(0.1)
        self.judge()

    def until_all[T](
        self, what: str, items: Sequence[T], condition: Callable[[T], object], limit_s: float = 90
    ) -> None:
        deadline = time.monotonic() + limit_s
        for item in items:
            self.until(f"{item} {what}", partial(condition, item), deadline - time.monotonic())

    def linger(self, seconds: float = LINGER_S) -> None:
        end = time.monotonic() + seconds
        self.until("time to pass", lambda: time.monotonic() > end, seconds + 60)

    def judge(self) -> None:
        faults = [it for job in self.jobs for it in self.ledger.faults(job, self.due[job])]
        for host in self.hosts:
            if host.is_cron or host.is_running or host in self._stopping:
                continue
            if host.name in self.may_exit:
                self.may_exit.remove(host.name)
                host.start()
            else:
                faults.append(f"{host.name} has exited with {host.processes[0].returncode}:\n{host.log[-1500:]}")
        assert not faults, "\n".join([*faults, f"see {self._directory}"])

    def await_hosts(self) -> None:
        self.until_all("to start", self.hosts, Host.is_ready, 180)

    def allow(self, *periods: str) -> None:
        for job in self.jobs:
            if (due := self.due[job]) is not None:
                due.update(periods)

    def step(
        self, when: datetime, *periods: str, first: int | None = None, without: Sequence[Host] = (), skew_s: int = 0
    ) -> None:
        """Sets the clocks, which makes `periods` due. The servers' clock is `skew_s` ahead.

        With `first`, that host of each job gets the new time first, and so begins the period.
        """
        self.note(f"{when:%a %F %R %Z}")
        self.shift = shift_to(when)
        self.allow(*periods)
        self.servers.clock.set(self.shift + skew_s)
        early = [] if first is None else [hosts[first % len(hosts)] for hosts in map(self.of, self.jobs)]
        for host in early:
            host.set_clock(self.shift)
        self.until_all(f"to begin {periods}", early, lambda it: self.ledger.of(it.job, periods[0]))
        for host in self.hosts:
            if host not in (*early, *without):
                host.set_clock(self.shift)

    def await_bills(self, *periods: str, limit_s: float = 90) -> None:
        """Waits for every job to bill the periods, and then long enough to see a repetition."""
        self.until_all(f"to bill {periods}", self.jobs, lambda it: {*periods} <= {*self.ledger.billed(it)}, limit_s)
        self.linger()

    def hold_runs(self, when: datetime, period: str, first: int | None = None) -> list[Attempt]:
        """Begins a period, and returns each job's attempt, which works until it gets an order. Later attempts bill."""
        self.ledger.policy = lambda it: None if self.ledger.of(it.job, period) == [it] else "bill"
        self.step(when, period, first=first)
        self.until_all(f"to begin {period}", self.jobs, lambda it: self.ledger.of(it, period))
        # The other hosts call the job meanwhile.
        self.linger()
        return [self.ledger.of(it, period)[0] for it in self.jobs]

    def crash(self, attempt: Attempt) -> None:
        """Kills the process that works. Of a crontab line, that is `quorate`."""
        host, attempt.excuse = self.runner(attempt), "killed"
        self.allow_exit(host)
        os.kill(host.processes[-1].pid if host.is_cron else attempt.pid, signal.SIGKILL)

    def allow_exit(self, host: Host) -> None:
        """gunicorn and Celery must replace a worker without exiting."""
        if host.kind not in ("gunicorn", "celery"):
            self.may_exit.add(host.name)

    @contextlib.contextmanager
    def stopping(self, hosts: Sequence[Host], **changes: Any) -> Iterator[None]:
        """Sends SIGTERM. After the block, waits for the hosts to exit, and starts them with the changes."""
        self._stopping = list(hosts)
        for host in hosts:
            host.terminate()
        yield
        self.await_exits(hosts)
        for host in hosts:
            host.clock.set(self.shift)
            host.start(**changes)
        self._stopping = []
        self.await_hosts()

    def await_exits(self, hosts: Sequence[Host], limit_s: float = 45) -> None:
        self.until_all("to exit", hosts, lambda it: not it.is_running, limit_s)

    def deploy(self, hosts: Sequence[Host], **changes: Any) -> None:
        with self.stopping(hosts, **changes):
            pass
