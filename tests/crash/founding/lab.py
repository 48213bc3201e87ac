"""The servers of one trial, the writes that they have acknowledged, and the checks on both."""

import itertools
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Self, TypeVar

from .processes import PATIENCE_S, Failure, note, require
from .servers import Server

POLL_S = 0.1

S = TypeVar("S", bound=Server)
T = TypeVar("T")


class Lab:
    """Owns a directory and its servers, which it kills on exit."""

    def __init__(self, root: Path, sources: Path) -> None:
        self.root, self.sources = root, sources
        self.servers: list[Server] = []
        # Applies to the servers that are added from now on.
        self.has_peer_tls = False
        # The keys that every server that serves must have.
        self.acknowledged: set[str] = set()
        # The servers that have acknowledged a write in this lab, in the order of their first.
        self.writers: list[Server] = []
        self._lock = threading.Lock()
        root.mkdir(parents=True, exist_ok=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        kill(self.servers)

    def add(self, kind: type[S], number: int) -> S:
        server = kind(self.root, number, self.has_peer_tls)
        self.servers.append(server)
        return server

    def ensemble(self, kind: type[S], size: int, *options: str) -> list[S]:
        """Returns empty servers that list each other and are not running yet."""
        servers = [self.add(kind, number) for number in range(1, size + 1)]
        for server in servers:
            server.listed, server.options = list(servers), list(options)
        return servers

    def check_exits(self) -> None:
        for server in self.servers:
            if server.has_exited() and not server.may_exit:
                last = server.process.output().strip().rpartition("\n")[2]
                raise Failure(f"{server} exited with code {server.process.exit_code()}: {last}")

    def within(self, seconds: float, attempt: Callable[[], T | None]) -> T | None:
        """Repeats an attempt until it returns a true value, or the time is up. Fails if a server exits."""
        deadline = time.monotonic() + seconds
        while not (result := attempt()) and time.monotonic() < deadline:
            self.check_exits()
            time.sleep(POLL_S)
        return result

    def until(self, what: str, attempt: Callable[[], T | None]) -> T:
        if not (result := self.within(PATIENCE_S, attempt)):
            raise Failure(f"stuck: waited {PATIENCE_S:.0f} s until {what}")
        note(what)
        return result

    def acknowledge(self, key: str) -> None:
        with self._lock:
            self.acknowledged.add(key)

    def try_write(self, server: Server) -> bool:
        key = f"{server}-{uuid.uuid4().hex[:12]}"
        if server.put(key) is None:
            return False
        with self._lock:
            self.acknowledged.add(key)
            if server not in self.writers:
                self.writers.append(server)
        return True

    def write(self, server: Server) -> None:
        self.until(f"{server} acknowledges a write", lambda: self.try_write(server))

    def read(self, server: Server) -> set[str] | None:
        """Returns a server's keys, or None if it does not serve. Fails if an acknowledged write is missing."""
        with self._lock:
            expected = set(self.acknowledged)
        keys = server.keys()
        if keys is not None and (lost := expected - keys):
            raise Failure(f"lost write: {server} lacks {len(lost)} of {len(expected)}, such as {min(lost)}")
        return keys

    def serve(self, servers: Iterable[Server]) -> None:
        """Waits until each server has acknowledged a write, and checks that it has all earlier ones."""
        for server in servers:
            self.write(server)
            self.until(f"{server} has every acknowledged write", lambda server=server: self.read(server))

    def converge(self, servers: Sequence[Server]) -> None:
        """Waits until the servers are voters of one history, which has every acknowledged write."""
        self.serve(servers)
        self.until(f"{servers} vote", lambda: all(it.votes() for it in servers))
        # A server reports its vote before that change is committed. A later write commits it.
        self.write(servers[0])

        def agree() -> bool:
            # A write that has timed out may still commit between two reads.
            views = [self.read(it) for it in servers]
            return None not in views and all(one == other for one, other in itertools.pairwise(views))

        self.until(f"{servers} have the same keys", agree)
        self.check_exits()

    def objects(self, server: Server) -> None:
        """Waits until a server exits or logs an error. Fails if it serves."""

        def has_objected() -> bool:
            has_objected = server.has_objected()
            require(server.keys() is None, f"{server} serves instead of reporting the conflict")
            return has_objected

        server.may_exit = True
        self.until(f"{server} reports a conflict", has_objected)

    @contextmanager
    def writing(self, servers: Iterable[Server]) -> Iterator[None]:
        """Writes to each server continuously, whether or not it is running."""
        done = threading.Event()

        def keep_writing(server: Server) -> None:
            pause_s = POLL_S
            while not done.wait(pause_s):
                begun = time.monotonic()
                self.try_write(server)
                # The first write matters most. Later ones back off with the latency, or they overload a busy machine.
                if server in self.writers:
                    pause_s = 3 * max(POLL_S, time.monotonic() - begun)

        threads = [threading.Thread(target=keep_writing, args=(it,), daemon=True) for it in servers]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            done.set()
            for thread in threads:
                thread.join(PATIENCE_S)


def start(servers: Iterable[Server]) -> None:
    for server in servers:
        server.start()


def kill(servers: Iterable[Server]) -> None:
    for server in servers:
        server.kill()
