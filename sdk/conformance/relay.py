"""A TCP load balancer with latency. Unlike `proxy.Link`, it ignores framing, and pipelined responses share a delay."""

import contextlib
import queue
import random
import socket
import threading
import time
from collections.abc import Iterable, Iterator


def _chunks(source: socket.socket) -> Iterator[bytes]:
    with contextlib.suppress(OSError):
        while chunk := source.recv(65536):
            yield chunk


def _forward(chunks: Iterable[bytes], sink: socket.socket) -> None:
    for chunk in chunks:
        with contextlib.suppress(OSError):
            sink.sendall(chunk)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_WR)


class Relay:
    def __init__(self, servers: list[str]) -> None:
        self.servers, self.round_trip_s = servers, 0.0
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        """Stops listening. Each connection ends with its client and server."""
        with self._listener:
            self._listener.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _dial(self) -> socket.socket:
        for server in sorted(self.servers, key=lambda _: random.random()):
            host, port = server.rsplit(":", 1)
            with contextlib.suppress(OSError):
                return socket.create_connection((host, int(port)), timeout=1)
        raise ConnectionError(f"no server accepts connections: {self.servers}")

    def _serve(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, self._dial() as server:
            for connection in (client, server):
                connection.settimeout(None)
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            responses = threading.Thread(target=_forward, args=(self._delayed(server), client), daemon=True)
            responses.start()
            _forward(_chunks(client), server)
            responses.join()

    def _delayed(self, source: socket.socket) -> Iterator[bytes]:
        # When the queue is full, the server sees backpressure.
        in_flight: queue.Queue[tuple[float, bytes] | None] = queue.Queue(1024)

        def receive() -> None:
            for chunk in _chunks(source):
                in_flight.put((time.monotonic() + self.round_trip_s, chunk))
            in_flight.put(None)

        threading.Thread(target=receive, daemon=True).start()
        for due, chunk in iter(in_flight.get, None):
            time.sleep(max(0, due - time.monotonic()))
            yield chunk
