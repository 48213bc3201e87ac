"""The cells of the availability suite: one process each, which holds a lock or keeps asking for free ones."""

import itertools
import subprocess
import threading
import time
from pathlib import Path
from typing import NamedTuple

from clients import Client, Failure
from holders import ROOT, command, starting
from kazoo.client import KazooClient
from servers import LIMIT_S


class Lock(NamedTuple):
    """`current`, `released` or `plain`, with the CLI and the checkout that provide it."""

    name: str
    binary: str
    root: Path = ROOT


class Cell(NamedTuple):
    implementation: str
    lock: Lock
    placement: str
    # `hold` keeps one lock. `try` and `wait` keep taking free locks, with a wait limit of zero or none.
    role: str

    def __str__(self) -> str:
        return f"{self.implementation}-{self.lock.name}-{self.placement}-{self.role}"


class User:
    def __init__(self, cell: Cell, connect: str, timeout_s: int, directory: Path) -> None:
        self.cell, self.path = cell, f"/{cell}"
        self._connect, self._timeout_s, self._log = connect, timeout_s, directory / f"{cell}.log"
        # The CLI has a lasting process only while it holds a lock.
        self.client: Client | None = None
        self.failures: list[str] = []
        self.waits_s: list[float] = []
        self._orders = itertools.count()

    def start(self, options: list[str]) -> None:
        implementation, lock, _, role = self.cell
        if implementation == "cli" and role != "hold":
            return
        # Each lock has one contender, so any file of its own serves as the witness.
        arguments = (self._connect, self.path, str(self.cell), self._timeout_s * 1000, self._log, int(role == "hold"))
        options = [lock.name, *options] if role == "hold" else [lock.name]
        with starting:
            self.client = Client(command(implementation, *arguments, options, lock.root, lock.binary), self._log)
            if implementation != "cli":
                self.client.expect("ready")
            if role != "hold":
                # The fault should meet a program that has finished loading.
                self.client.run("take", self.path, -1, LIMIT_S)
        if role == "hold":
            self.client.expect("start")

    def ask_until(self, done: threading.Event) -> None:
        """Takes ten new locks per session timeout, until one is refused."""
        while True:
            begun = time.monotonic()
            try:
                self._take(f"{self.path}-{next(self._orders)}", -1 if self.cell.role == "wait" else 0)
            except (Failure, subprocess.TimeoutExpired) as failure:
                self.failures.append(f"refused: after {time.monotonic() - begun:.1f} s, {failure}")
                return
            self.waits_s.append(time.monotonic() - begun)
            if done.wait(self._timeout_s / 10):
                return

    def _take(self, path: str, wait_ms: int) -> None:
        # Connecting, acquiring and releasing may each take a session timeout.
        limit_s = 3 * self._timeout_s
        if self.cell.implementation != "cli":
            self.client.run("take", path, wait_ms, limit_s)
            return
        words = [self.cell.lock.binary, "lock", path, "--server", self._connect, f"--timeout={self._timeout_s}s"]
        words += [f"--session-timeout={self._timeout_s}s", *(["--wait=0"] if wait_ms == 0 else []), "--", "true"]
        done = subprocess.run(
            words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=limit_s, check=False
        )
        if done.returncode != 0:
            raise Failure(f"exit {done.returncode}: {done.stderr.strip()}")

    def finish(self, admin: KazooClient) -> None:
        """Checks that a holder has had no stop signal, still has its znode, and succeeds."""
        try:
            if not self.client.events.empty():
                raise Failure(self.client.events.get())
            if not (admin.exists(self.path) and admin.get_children(self.path)):
                raise Failure("the holder's znode is gone")
            self.client.tell("finish")
            self.client.expect("end")
            self.client.expect("exit 0" if self.cell.implementation == "cli" else "result ok")
        except Failure as failure:
            self.failures.append(f"{'lost' if self.cell.lock.name == 'plain' else 'stopped'}: {failure}")

    def connections(self) -> set[tuple[str, str]]:
        """Returns the local and remote addresses of the process's connections."""
        listing = subprocess.check_output(["ss", "-Htnp", "state", "established"], text=True)
        rows = [it.split() for it in listing.splitlines() if f"pid={self.client.process.pid}," in it]
        return {(it[2], it[3]) for it in rows}

    def close(self) -> None:
        if self.client:
            self.client.close()
