"""Leaves a silent server in time to keep the lease, but only if another server answers a probe and this one does not.

A timer alone would also disconnect the client when all servers are paused or slow, or when its own link is busy.
sdk/README.md specifies the rule.
"""

import contextlib
import math
import ssl
import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal

from ._connection import Connection
from ._loop import log, now, start_thread
from ._resolver import Server

# Parts of the session timeout: the interval between probes, and a gap between observations that is a pause.
PROBE, _PAUSE = 1 / 8, 1 / 16
# The silence before leaving. Abandoning a handshake fails no request, and part of the lease has already passed.
_PATIENCE = {"silent": 1 / 4, "handshake": 1 / 16}
_DOUBLINGS_MAX = 4
# The probes for a single address, which may be a balancer. A round after an odd number of moves has one more, so that
# a round robin cannot return this client to the silent server twice in a row.
_BALANCED_PROBES = 3
_NOT_SERVING = (b"not currently serving", b"Mode: read-only", b"Leader: unknown")
# Through a single address, these show that a move cannot help: the server has no peers, or every commit is slow.
_NO_GAIN = (b"Mode: standalone", b"Writes: slow")

Link = Literal["active", "handshake", "silent"]


@dataclass
class Round:
    """The results of probing all servers concurrently."""

    is_current_alive: bool = False
    # The first other server that has answered.
    other: Server | None = None


class Silence:
    """Decides when to probe and when to leave. No I/O."""

    def __init__(self) -> None:
        # Moves since the last answered heartbeat. Every second one doubles the patience.
        self.moves = 0
        self._since = self._observed_at = -math.inf
        self._probed_at: float | None = None
        self._other_at: float | None = None

    def observe(self, at: float, link: Link, has_other: bool, timeout: float) -> Literal["probe", "move"] | None:
        """`has_other` is true if, in the latest round, another server has answered and the current one has not."""
        if at - self._observed_at > timeout * _PAUSE:
            # This process was paused, so the current server's answer may be unread.
            self._other_at = None
        if link == "active" or self._observed_at == -math.inf:
            self._since, self._probed_at = at, None
        self._observed_at = at
        if link == "active":
            return None
        patience = timeout * _PATIENCE[link] * 2 ** min(self.moves // 2, _DOUBLINGS_MAX)
        if at - self._since < patience / 2:
            return None
        if self._probed_at is None or (not has_other and at - self._probed_at >= timeout * PROBE):
            self._probed_at, self._other_at = at, None
            return "probe"
        if not has_other:
            self._other_at = None
            return None
        if self._other_at is None:
            self._other_at = at
        if at - self._since < patience or at - self._other_at < patience / 4:
            return None
        self.moves, self._since, self._probed_at = self.moves + 1, at, None
        return "move"


class Failover:
    """Carries out the decisions of `Silence`, without blocking its caller."""

    def __init__(self, connection: Connection, is_armed: Callable[[], bool]) -> None:
        self._connection, self._is_armed = connection, is_armed
        self._resolving = threading.Lock()
        self.silence, self._round = Silence(), Round()
        # The socket, and when it last received bytes.
        self._progress: object = None

    def tick(self, heartbeat: object, is_connected: bool, timeout_s: float) -> None:
        """`heartbeat` is the unanswered one, if any."""
        connection = self._connection
        current = connection.current() if (heartbeat or not is_connected) and self._is_armed() else None
        previous, self._progress = self._progress, (current, connection.received_at)
        link: Link = "silent" if is_connected else "handshake"
        if not current or previous != self._progress:
            link = "active"
        other = None if self._round.is_current_alive else self._round.other
        action = self.silence.observe(now(), link, other is not None, timeout_s)
        if current and action == "probe":
            self._round = Round()
            if not self._resolving.locked():
                start_thread("probe", self._probe_all, self._round, current[1], timeout_s * _PATIENCE["silent"])
        elif current and other and action == "move":
            connection.move(current[0], other)
            message = "leaving the silent server %s:%d for %s:%d; leave_silent_server=False disables this"
            start_thread("log", log.warning, message, *current[1], *other[1:])

    def _probe_all(self, probes: Round, address: tuple[str, int], limit_s: float) -> None:
        with self._resolving:
            servers = self._connection.servers()
        current = next((it for it in servers if it[1:] == address), Server(address[0], *address))
        others = [it for it in servers if it[1:] != address]
        if others:
            start_thread("probe", self._probe, probes, current, True, limit_s)
        for server in others or [current] * (_BALANCED_PROBES + self.silence.moves % 2):
            start_thread("probe", self._probe, probes, server, False, limit_s, not others)

    def _probe(self, probes: Round, server: Server, is_current: bool, limit_s: float, is_only: bool = False) -> None:
        try:
            reply = b""
            # A server at its connection limit closes the probe. It is alive, but would not accept this client.
            closed = contextlib.suppress(ConnectionResetError, BrokenPipeError, ssl.SSLError)
            with closed, self._connection.open(server, limit_s) as link:
                link.sendall(b"srvr")
                reply = link.recv(4096)
        except OSError:
            return
        if any(sign in reply for sign in _NOT_SERVING):
            return
        if is_current or (is_only and any(sign in reply for sign in _NO_GAIN)):
            probes.is_current_alive = True
        elif reply:
            probes.other = probes.other or server
