"""The kubelet's side of `kubectl exec`: a WebSocket (RFC 6455) whose messages begin with a stream's number."""

import base64
import hashlib
import itertools
import json
import ssl
import struct
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from .container import Container
from .control_plane import ADDRESS, Object

ACCEPT_SUFFIX = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
FINAL, BINARY, CLOSE, PING, PONG = 0x80, 2, 8, 9, 10
STDOUT, STDERR, STATUS, END_OF_STREAM = 1, 2, 3, 255
MESSAGE_BYTES = 1 << 15


class Server(ThreadingHTTPServer):
    find: Callable[[str], Container | None]


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Server

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        _, _, _, pod, _ = url.path.split("/")
        container = self.server.find(pod)
        # kubectl follows a refused WebSocket with a POST for SPDY, and reports that response.
        if not container or self.command == "POST":
            self.send_error(500, "container not found")
            return
        digest = hashlib.sha1((self.headers["Sec-WebSocket-Key"] + ACCEPT_SUFFIX).encode()).digest()
        self.send_response(101)
        self.send_header("Upgrade", "websocket")
        self.send_header("Connection", "Upgrade")
        self.send_header("Sec-WebSocket-Accept", base64.b64encode(digest).decode())
        self.send_header("Sec-WebSocket-Protocol", "v5.channel.k8s.io")
        self.end_headers()
        self.close_connection = True
        query = parse_qs(url.query)
        stdin = self._read_stdin() if "input" in query else b""
        worker = threading.Thread(target=self._execute, args=(container, query["command"], stdin))
        self.output: list[tuple[int, bytes]] = []
        worker.start()
        while worker.is_alive():
            # kubectl gives up after a minute without one.
            self._send(PONG, b"")
            worker.join(5)
        for stream, data in self.output:
            for offset in range(0, len(data), MESSAGE_BYTES):
                self._send(BINARY, bytes([stream]) + data[offset : offset + MESSAGE_BYTES])
        self._send(CLOSE, struct.pack("!H", 1000))
        # Closing with unread pings would reset the connection, and could discard the output.
        with suppress(OSError):
            self.rfile.read()

    do_POST = do_GET

    def log_message(self, format: str, *arguments: object) -> None:
        pass

    def _execute(self, container: Container, command: list[str], stdin: bytes) -> None:
        self.output = [(STATUS, b'{"status": "Failure", "message": "the node cannot run the command"}')]
        done = container.execute(command, stdin)
        status: Object = {"status": "Success"}
        if done.returncode:
            cause = {"reason": "ExitCode", "message": str(done.returncode % 256)}
            status = {"status": "Failure", "reason": "NonZeroExitCode", "details": {"causes": [cause]}}
        self.output = [(STDOUT, done.stdout), (STDERR, done.stderr), (STATUS, json.dumps(status).encode())]

    def _send(self, opcode: int, data: bytes) -> None:
        length = bytes([len(data)]) if len(data) < 126 else struct.pack("!BH", 126, len(data))
        self.wfile.write(bytes([FINAL | opcode]) + length + data)

    def _read_stdin(self) -> bytes:
        stdin = bytearray()
        while True:
            flags, length = self.rfile.read(2)
            if (length := length & 0x7F) >= 126:
                length = int.from_bytes(self.rfile.read(2 if length == 126 else 8))
            mask = itertools.cycle(self.rfile.read(4))
            data = bytes(it ^ next(mask) for it in self.rfile.read(length))
            if (opcode := flags & 0x0F) == BINARY and data[0] == END_OF_STREAM:
                return bytes(stdin)
            if opcode != PING:
                stdin += data[1:] if opcode == BINARY else data


def start(cleanup: ExitStack, certificate: Path, find: Callable[[str], Container | None]) -> int:
    """Serves the containers that `find` returns for a pod's name. Returns the port."""
    server = cleanup.enter_context(Server((ADDRESS, 0), Handler))
    server.find = find
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, certificate.with_suffix(".key"))
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever).start()
    cleanup.callback(server.shutdown)
    return server.server_port
