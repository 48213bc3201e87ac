"""Leaves a silent server in time to keep the lease, but only if another server answers a probe and this one does not.

A timer alone would also disconnect the client when all servers are paused or slow, or when its own link is busy.
"""

import contextlib
import math
import ssl
import threading
from collections.abc import Callable
from dataclasses import dataclass

from ._connection import Connection, Server
from ._loop import log, now, start_thread

# Parts of the session timeout: the silence before probing and before leaving, and the other server's minimum lead.
PROBE, _LEAVE, _LEAD = 1 / 8, 1 / 4, 1 / 16
_DOUBLINGS_MAX = 3


@dataclass
class Round:
    """The results of probing all servers concurrently."""

    started_at: float
    is_current_alive: bool = False
    # The first other server that has answered, and when.
    other: tuple[Server, float] | None = None


class Silence:
    """Decides when to probe and when to leave. No I/O."""

    def __init__(self) -> None:
        # Moves since the last answered heartbeat. Each doubles the silence that the next one needs.
        self.moves = 0
        self._wait: object = None
        self._since = self._observed_at = -math.inf
        self._round: Round | None = None

    def observe(self, wait: object, is_handshake: bool, at: float, timeout_s: float) -> Round | Server | None:
        """Returns probes to send, or a server to move to. `wait` changes with any progress, and is None when idle."""
        if wait is None or wait != self._wait:
            self._wait, self._since, self._round = wait, at, None
        elif at - self._observed_at > timeout_s * _LEAD:
            # This process was paused, so the current server's answer may be unread.
            self._round = None
        self._observed_at = at
        # Abandoning a handshake fails no request, and part of the lease has already passed.
        scale = 2 ** min(self.moves, _DOUBLINGS_MAX) / (2 if is_handshake else 1)
        due = self._since + timeout_s * _LEAVE * scale
        if at < due - timeout_s * PROBE * min(scale, 1):
            return None
        probes = self._round
        if probes and probes.other and not probes.is_current_alive:
            server, answered_at = probes.other
            if at < max(due, answered_at + timeout_s * _LEAD):
                return None
            self.moves, self._wait = self.moves + 1, None
            return server
        if probes and at < probes.started_at + timeout_s * PROBE:
            return None
        self._round = Round(at)
        return self._round


class Failover:
    """Carries out the decisions of `Silence`, without blocking its caller."""

    def __init__(self, connection: Connection, is_armed: Callable[[], bool]) -> None:
        self._connection, self._is_armed = connection, is_armed
        self._resolving = threading.Lock()
        self.silence = Silence()

    def tick(self, heartbeat: object, is_connected: bool, timeout_s: float) -> None:
        """`heartbeat` is the unanswered one, if any."""
        connection = self._connection
        current = connection.current() if (heartbeat or not is_connected) and self._is_armed() else None
        action = self.silence.observe(current and (current, connection.received_at), not is_connected, now(), timeout_s)
        if current and isinstance(action, Round) and not self._resolving.locked():
            start_thread("probe", self._probe_all, action, current[1], timeout_s * _LEAVE)
        elif current and isinstance(action, Server):
            connection.move(current[0], action)
            message = "leaving the silent server %s:%d for %s:%d; leave_silent_server=False disables this"
            start_thread("log", log.warning, message, *current[1], *action[1:])

    def _probe_all(self, probes: Round, address: tuple[str, int] | None, limit_s: float) -> None:
        with self._resolving:
            servers = self._connection.servers()
        others = [it for it in servers if it[1:] != address]
        if others and address:
            current = next((it for it in servers if it[1:] == address), Server(address[0], *address))
            start_thread("probe", self._probe, probes, current, True, limit_s)
        for server in others:
            start_thread("probe", self._probe, probes, server, False, limit_s)

    def _probe(self, probes: Round, server: Server, is_current: bool, limit_s: float) -> None:
        try:
            reply = b""
            # A server at its connection limit closes the probe. It is alive, but would not accept this client.
            closed = contextlib.suppress(ConnectionResetError, BrokenPipeError, ssl.SSLError)
            with closed, self._connection.open(server, limit_s) as link:
                link.sendall(b"srvr")
                reply = link.recv(4096)
        except OSError:
            return
        if any(sign in reply for sign in (b"not currently serving", b"Mode: read-only", b"Leader: unknown")):
            return
        if is_current:
            probes.is_current_alive = True
        elif reply:
            probes.other = probes.other or (server, now())
