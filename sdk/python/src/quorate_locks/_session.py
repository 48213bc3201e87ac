"""One heartbeat for each client, which establishes how long its session is certain to live."""

import math
import os
import threading
from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple

from kazoo import exceptions
from kazoo.client import KazooClient
from kazoo.protocol.serialization import CheckVersion, GetData, Sync, Transaction
from kazoo.protocol.states import KazooState

from ._connection import Call, Connection
from ._loop import Latch, now

# Parts of the session timeout, counted from the last confirmation. Work starts only if the next one is due before STOP.
# After a gap in the heartbeats, that takes a quarter on ZooKeeper.
START, STEADY_START, STOP, END = 3 / 8, 5 / 8, 2 / 3, 11 / 12
RETRY_S = 0.1


def _process_start() -> float:
    try:
        with open("/proc/self/stat", "rb") as stat:
            return int(stat.read().rpartition(b")")[2].split()[19]) / os.sysconf("SC_CLK_TCK")
    except OSError, ValueError, IndexError:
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


class Session:
    """Follows a client through all of its sessions."""

    def __init__(self, client: KazooClient, connection: Connection, on_heartbeat: Callable[[], None]) -> None:
        self.client, self._connection, self._on_heartbeat = client, connection, on_heartbeat
        # Every handshake of a client that is not started yet is still to be sent.
        self._evidence = Evidence(now() if connection.is_closed else _process_start())
        # Heartbeats that were answered since the last failure.
        self._streak = 0
        self._hurry = threading.Event()
        # The heartbeat's unanswered request.
        self.pending: Call | None = None

    @property
    def timeout_s(self) -> float:
        return self._evidence.latest.timeout_s

    @property
    def pace_s(self) -> float:
        """The timeout from which the intervals of heartbeats and probes derive."""
        return min(self.timeout_s, self._connection.pace_s)

    @property
    def is_closed(self) -> bool:
        return self._connection.is_closed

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
        return (now() - latest.at) / min(latest.timeout_s, self._connection.negotiated_s)

    def confirms(self, session: int) -> bool:
        """Returns true if work may start in `session`. A new session gets its first heartbeat immediately."""
        if session != self._evidence.latest.id:
            self._hurry.set()
        return self.age(session) < (STEADY_START if self.is_steady else START)

    def beat(self) -> None:
        """Sends one heartbeat, and waits until the next is due."""
        try:
            pause_s = self._send_heartbeat()
        except Exception:  # noqa: BLE001 - any failure is a missing confirmation
            pause_s, self._streak = RETRY_S, 0
        self._hurry.clear()
        self._hurry.wait(pause_s)

    def _call(self, request: object) -> Any:
        """Waits for as long as the connection lasts, because sending again would postpone kazoo's own ping."""
        done = Latch()
        self.pending = call = Call(request, done.open)
        self._connection.send(call)
        while not done.wait(RETRY_S):
            self._connection.fail_if_dropped(call)
        self.pending = None
        return call.get()

    def _send_heartbeat(self) -> float:
        """Returns the time until the next one."""
        session = self.connected_id
        if not session:
            raise exceptions.ConnectionLoss
        try:
            # Only Quorate has this virtual znode.
            is_quorate = self._call(GetData("/zookeeper/ensemble", None))[1].czxid == 0
        except exceptions.NoNodeError, exceptions.NoAuthError:
            is_quorate = False
        sent, root = now(), self.client.chroot or "/"
        if is_quorate:
            self._call(Sync(root))
        else:
            # A deposed ZooKeeper leader still answers a sync. A transaction needs a quorum, even if its check fails.
            [result] = self._call(Transaction([CheckVersion(root, -1)]))
            if isinstance(result, Exception) and not isinstance(
                result, exceptions.NoNodeError | exceptions.NoAuthError
            ):
                raise result
        answered = now()
        if session != self.connected_id:
            raise exceptions.ConnectionLoss
        if session != self._evidence.latest.id:
            self._streak = 0
        self._evidence.add(session, self._connection.negotiated_s, sent, answered, is_quorate)
        self._streak += 1
        self._on_heartbeat()
        return self.pace_s / 6 if is_quorate else self.timeout_s / 12
