"""Finds the servers' addresses. A slow or failing name server must not delay the move to a server that is known.

A remembered address may have passed to another ensemble, so it serves only to resume a session.
"""

import socket
import threading
from typing import NamedTuple

from kazoo.client import KazooClient
from kazoo.protocol.states import KazooState

from ._loop import start_thread

# How long a slow lookup delays a round of attempts. Its response then serves the next one.
_WAIT_S = 0.2


class Server(NamedTuple):
    host: str
    ip: str
    port: int


class Resolver:
    def __init__(self, client: KazooClient) -> None:
        self._client, self._changed = client, threading.Condition()
        self._known: dict[tuple[str, int], list[Server]] = {}
        self._pending: set[tuple[str, int]] = set()
        client.add_listener(self._on_state)

    def _on_state(self, state: str) -> None:
        if state == KazooState.LOST:
            with self._changed:
                self._known.clear()

    def refresh(self) -> list[tuple[str, int]]:
        """Starts to look all names up concurrently, and returns them."""
        names = [(host.strip(), port) for host, port in self._client.hosts]
        with self._changed:
            missing = set(names) - self._pending
            self._pending |= missing
        for name in missing:
            try:
                start_thread("lookup", self._look_up, name)
            except RuntimeError:  # The process is exiting, or has reached its thread limit.
                self._look_up(name)
        return names

    def resolve(self) -> list[Server]:
        """Returns the addresses in the order of the connect string. Waits for a slow lookup only if none is known."""
        awaited = set(names := self.refresh())
        while True:
            with self._changed:
                self._changed.wait_for(lambda: not self._pending, _WAIT_S)
                known = [server for name in names for server in self._known.get(name, [])]
                awaited &= self._pending
            if known or not awaited:
                return known
            # A lookup that hangs must not delay the retry of one that has failed.
            self.refresh()

    def _look_up(self, name: tuple[str, int]) -> None:
        servers: list[Server] | None = None
        try:
            found = socket.getaddrinfo(*name, proto=socket.IPPROTO_TCP)
            servers = [Server(name[0], str(address[0]), int(address[1])) for *_, address in found]
        except (OSError, UnicodeError) as error:
            self._client.logger.warning("Cannot resolve %s: %s", name[0], error)
            # The address of a deleted name may pass to another ensemble.
            is_temporary = getattr(error, "errno", None) == socket.EAI_AGAIN
            servers = None if is_temporary and self._client.state != KazooState.LOST else []
        finally:
            with self._changed:
                if servers is not None:
                    self._known[name] = servers
                self._pending.discard(name)
                self._changed.notify_all()
