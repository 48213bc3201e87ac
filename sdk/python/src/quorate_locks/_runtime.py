"""The three threads that serve all locks of a client: the heartbeat, the contenders' loop and the supervisor.

The supervisor applies deadlines, so it never waits for the network or runs the program's code. The threads end when the
client is stopped and its work has ended.
"""

import math
import os
import threading
import time
from collections.abc import Callable, Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any

from kazoo.client import KazooClient

from ._connection import Connection, defect
from ._errors import UnusableClient
from ._line import Identities, Lines
from ._loop import Loop, Signal, log, now, start_thread
from ._requests import Requests
from ._session import Session
from ._silence import Failover

if TYPE_CHECKING:
    from ._tenure import Tenure

# By process ID, because a fork can copy a mutex while another thread holds it.
_mutexes: dict[int, threading.Lock] = {}


class Runtime:
    @staticmethod
    def of(client: KazooClient, path: str) -> Runtime:
        if reason := defect(client):
            raise UnusableClient(f"cannot use {path}: {reason}")
        pid = os.getpid()
        with _mutexes.setdefault(pid, threading.Lock()):
            runtime: Runtime | None = getattr(client, "_quorate_runtime", None)
            if runtime is None or runtime.pid != pid:
                runtime = client._quorate_runtime = Runtime(client)
            return runtime

    def __init__(self, client: KazooClient) -> None:
        self.pid = os.getpid()
        self.connection, self.loop, self.lines = Connection(client), Loop(), Lines()
        self.requests, self.identities = Requests(self.connection, self.loop), Identities()
        self.session = Session(client, self.connection, self._on_heartbeat)
        self.beaten, self._beaten_at = Signal(self.loop), now()
        # The acquisitions that have not left the queue, oldest first. Iterate over a copy.
        self.tenures: dict[Tenure, None] = {}
        # Set by `connect`: a silent server must not delay the first session or a reconnect, even without a lock.
        self.leaves_handshakes = False
        self.failover = Failover(self.connection, self._may_leave)
        self._steps = {"heartbeat": self.session.beat, "contenders": self.loop.step, "supervisor": self._supervise}
        self._running: set[str] = set()
        self._mutex = threading.Lock()

    @property
    def silence_s(self) -> float:
        """For how long a response has been outstanding without any byte from the server."""
        if not self.session.connected_id:
            return math.inf
        heartbeat = self.session.pending
        sent_at = min(self.requests.oldest_at, heartbeat.sent_at if heartbeat else math.inf)
        return max(0.0, now() - max(sent_at, self.connection.received_at))

    def start(self, task: Coroutine[Any, None, None] | None = None) -> None:
        """Starts the threads that are not running, and then `task`."""
        with self._mutex:
            if task or not self.connection.is_closed:
                for name in self._steps.keys() - self._running:
                    start_thread(name, partial(self._repeat, name, self._steps[name]))
                    self._running.add(name)
            if task:
                self.loop.spawn(task)

    def _repeat(self, name: str, step: Callable[[], None]) -> None:
        while True:
            if self.connection.is_closed:
                with self._mutex:
                    if self.connection.is_closed and not self.loop.tasks:
                        self._running.discard(name)
                        return
            try:
                step()
            except Exception:  # noqa: BLE001 - the other locks depend on this thread
                log.exception("unexpected error in the %s thread; continuing", name)

    def _supervise(self) -> None:
        session = self.session
        time.sleep(min(session.timeout_s / 100, 0.1))
        for tenure in self.tenures.copy():
            tenure.supervise()
        if now() - self._beaten_at >= session.pace_s:
            self._explain_waits()
        if now() - self.requests.oldest_at > 0.1:
            self.loop.post(self.requests.fail_dropped)
        self.failover.tick(session.pending, bool(session.connected_id), session.pace_s)

    def _explain_waits(self) -> None:
        """Logs once per outage why a call that may wait for long is waiting."""
        paths = set()
        for tenure in self.tenures.copy():
            if tenure.explained_at < self._beaten_at and not tenure.decided.is_open:
                tenure.explained_at = now()
                paths.add(tenure.target.path)
        if paths:
            message = "waiting for a server to acquire %s: %s"
            start_thread("log", log.warning, message, ", ".join(sorted(paths)), self.connection.why_unreachable)

    def _may_leave(self) -> bool:
        if tenures := self.tenures.copy():
            return any(tenure.target.may_leave for tenure in tenures)
        return self.leaves_handshakes and not (self.session.connected_id and self.connection.negotiated_s)

    def _on_heartbeat(self) -> None:
        self.failover.silence.moves, self._beaten_at = 0, now()
        self.loop.post(self.beaten.notify)
