"""Stands at a peer address, and forwards connections like an unreliable network."""

import socket
import threading
from collections.abc import Callable
from contextlib import suppress

from .clients import HOST

# The first frame of a connection is complete after this much silence.
FRAME_PAUSE_S = 0.05


def is_extended_status_request(frame: bytes) -> bool:
    """The body of such a request is MessagePack with field names."""
    return b"\xa5fetch" in frame


class Proxy:
    """Closes each connection whose first frame `drops` selects. It runs until the case ends."""

    def __init__(self, port: int, target: int, drops: Callable[[bytes], bool]) -> None:
        self._target, self._drops = target, drops
        self._listener = socket.create_server((HOST, port))
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, suppress(OSError):
            frame = client.recv(65536)
            client.settimeout(FRAME_PAUSE_S)
            with suppress(TimeoutError):
                while more := client.recv(65536):
                    frame += more
            client.settimeout(None)
            if not self._drops(frame):
                with socket.create_connection((HOST, self._target)) as server:
                    server.sendall(frame)
                    threading.Thread(target=_forward, args=(client, server), daemon=True).start()
                    _forward(server, client)


def _forward(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)
