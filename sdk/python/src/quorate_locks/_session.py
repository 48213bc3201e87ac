"""One heartbeat for each client, which establishes how long its session is certain to live."""

import math
import os
import threading
import time
from collections import deque
from typing import Any, NamedTuple
from weakref import WeakSet, WeakValueDictionary

from kazoo import exceptions
from kazoo.client import KazooClient
from kazoo.protocol.serialization import GetData
from kazoo.protocol.states import KazooState, KeeperState

from ._errors import LockError

# Parts of the session timeout, counted from the last confirmation. Work starts only if the next one is due before STOP.
# After a gap in the heartbeats, that takes a quarter on ZooKeeper.
START, STEADY_START, STOP, END = 3 / 8, 5 / 8, 2 / 3, 11 / 12
RETRY_S = 0.1

_registry = threading.Lock()


def now() -> float:
    """Returns monotonic seconds, which include system suspension on Linux."""
    return time.clock_gettime(time.CLOCK_BOOTTIME) if hasattr(time, "CLOCK_BOOTTIME") else time.monotonic()


def _process_start() -> float:
    try:
        with open("/proc/self/stat", "rb") as stat:
            return int(stat.read().rpartition(b")")[2].split()[19]) / os.sysconf("SC_CLK_TCK")
    except (OSError, ValueError, IndexError):
        return -math.inf


class Confirmation(NamedTuple):
    """The leader heard from the session `id` at time `at` or later."""

    id: int
    at: float
    timeout_s: float


class Evidence:
    """Derives confirmations from answered heartbeats. No I/O."""

    def __init__(self, process_start: float) -> None:
        self._process_start = process_start
        self._beats: deque[tuple[float, float]] = deque(maxlen=8)
        # Until a server has reported the timeout, this one only limits waits.
        self.latest = Confirmation(0, -math.inf, 10.0)

    def add(self, session: int, timeout_s: float, sent: float, answered: float, is_quorate: bool) -> None:
        at = self.latest.at
        if session != self.latest.id:
            # The leader took part in the session's handshake, which this process sent.
            at = self._process_start
            self._beats.clear()
        else:
            timeout_s = min(timeout_s, self.latest.timeout_s)
        if is_quorate:
            at = sent
        # A ZooKeeper follower reports its sessions to the leader every half tick, at most a quarter of the timeout.
        at = max([at, *(earlier for earlier, received in self._beats if received <= sent - timeout_s / 4)])
        self._beats.append((sent, answered))
        self.latest = Confirmation(session, at, timeout_s)


class _Watch:
    """Wakes the contenders that watch one znode. kazoo cannot remove a watch, so those that give up must share it."""

    def __init__(self) -> None:
        self.wakes: WeakSet[threading.Event] = WeakSet()

    def __call__(self, _event: object) -> None:
        with _registry:
            for wake in self.wakes:
                wake.set()


class Session:
    """Follows a client through all of its sessions. The heartbeat ends when the client is stopped."""

    @staticmethod
    def of(client: KazooClient) -> "Session":
        with _registry:
            if not hasattr(client, "_quorate_session"):
                client._quorate_session = Session(client)
            session: Session = client._quorate_session
            if not session._is_beating and not session.is_closed:
                threading.Thread(target=session._beat, name="quorate-heartbeat", daemon=True).start()
                session._is_beating = True
            return session

    def __init__(self, client: KazooClient) -> None:
        self.client = client
        self._evidence = Evidence(_process_start())
        self._is_beating = False
        # Heartbeats that were answered since the last failure.
        self._streak = 0
        self._watches: WeakValueDictionary[str, _Watch] = WeakValueDictionary()
        self._hurry = threading.Event()
        self._beaten = threading.Condition()
        self._negotiated_s = 0.0
        # kazoo does not store the negotiated timeout. It only passes two thirds of it to this method.
        read = getattr(client._connection, "_read_socket", None)
        if read is None:
            raise LockError("cannot obtain the negotiated session timeout from this kazoo: use version 2.10 or 2.11")

        def read_socket(read_timeout: float) -> Any:
            self._negotiated_s = round(read_timeout * 1.5, 3)
            return read(read_timeout)

        client._connection._read_socket = read_socket

    @property
    def timeout_s(self) -> float:
        return self._evidence.latest.timeout_s

    @property
    def is_closed(self) -> bool:
        return self.client.client_state in (KeeperState.CLOSED, KeeperState.AUTH_FAILED)

    @property
    def is_steady(self) -> bool:
        return self._streak > 3

    @property
    def connected_id(self) -> int:
        """The ID of the session, or 0 without a connection."""
        return int((self.client.client_id or [0])[0] or 0)

    def has_ended(self, session: int) -> bool:
        return self.client.state == KazooState.LOST or self.connected_id not in (0, session)

    def age(self, session: int) -> float:
        """Returns the part of its timeout that has passed since `session` was confirmed."""
        latest = self._evidence.latest
        if not session or latest.id != session:
            return math.inf
        return (now() - latest.at) / min(latest.timeout_s, self._negotiated_s)

    def confirm(self, session: int) -> bool:
        """Returns true if work may start in `session`. Otherwise, waits briefly for a heartbeat."""
        with self._beaten:
            if session != self._evidence.latest.id:
                self._hurry.set()
            return self._beaten.wait_for(
                lambda: self.age(session) < (STEADY_START if self.is_steady else START), RETRY_S
            )

    def watch(self, path: str, wake: threading.Event) -> _Watch:
        with _registry:
            watch = self._watches.setdefault(path, _Watch())
            watch.wakes.add(wake)
            return watch

    def wait(self, result: Any) -> Any:
        """Returns a response. kazoo can drop a request when its session ends, so the wait has a limit."""
        if not result.wait(self.timeout_s):
            raise exceptions.ConnectionLoss
        return result.get()

    def _beat(self) -> None:
        while True:
            with _registry:
                if self.is_closed:
                    self._is_beating = False
                    return
            try:
                pause_s = self._send_heartbeat()
            except Exception:  # noqa: BLE001 - any failure is a missing confirmation
                pause_s, self._streak = RETRY_S, 0
            self._hurry.clear()
            self._hurry.wait(pause_s)

    def _send_heartbeat(self) -> float:
        """Returns the time until the next one."""
        session = self.connected_id
        if not session:
            raise exceptions.ConnectionLoss
        try:
            # Only Quorate has this virtual znode. kazoo's public methods would prepend the chroot.
            response = self.client.handler.async_result()
            self.client._call(GetData("/zookeeper/ensemble", None), response)
            is_quorate = self.wait(response)[1].czxid == 0
        except (exceptions.NoNodeError, exceptions.NoAuthError):
            is_quorate = False
        sent = now()
        if is_quorate:
            self.wait(self.client.sync_async("/"))
        else:
            # A deposed ZooKeeper leader still answers a sync. A transaction needs a quorum, even if its check fails.
            transaction = self.client.transaction()
            transaction.check("/", -1)
            [result] = self.wait(transaction.commit_async())
            if isinstance(result, Exception) and not isinstance(
                result, exceptions.NoNodeError | exceptions.NoAuthError
            ):
                raise result
        answered = now()
        if session != self.connected_id:
            raise exceptions.ConnectionLoss
        with self._beaten:
            self._streak = self._streak + 1 if session == self._evidence.latest.id else 1
            self._evidence.add(session, self._negotiated_s, sent, answered, is_quorate)
            self._beaten.notify_all()
        return self.timeout_s / (6 if is_quorate else 12)
