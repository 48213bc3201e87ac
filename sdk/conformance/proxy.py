"""One client's link to an ensemble. It knows ZooKeeper's framing, so it can lose a single response on either server."""

import contextlib
import random
import socket
import struct
import threading
import time

LIST, MULTI, PING, SYNC = {8, 12}, {14}, {11}, {9}
_CREATE, _CLOSE_SESSION = 1, -11


def _frames(connection):
    with contextlib.suppress(OSError), connection.makefile("rb") as stream:
        # A probe is not a frame, and is closed without a response.
        while len(length := stream.read(4)) == 4 and length != b"srvr":
            body = stream.read(int.from_bytes(length))
            if len(body) != int.from_bytes(length):
                return
            yield body


def _send(connection, body):
    connection.sendall(len(body).to_bytes(4) + body)


def _dial(servers):
    for server in random.sample(servers, len(servers)):
        host, port = server.rsplit(":", 1)
        with contextlib.suppress(OSError):
            return socket.create_connection((host, int(port)))
    raise ConnectionError(f"no server accepts connections: {servers}")


def _close(*connections):
    for connection in connections:
        with contextlib.suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)


class Link:
    def __init__(self, servers, timeout_ms_max=None):
        """With `timeout_ms_max`, the servers grant no more than that, whatever the client asks for."""
        self._servers, self._timeout_ms_max = servers, timeout_ms_max
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.connect = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self.session, self._password = 0, b""
        self.has_lost = threading.Event()
        self._flowing = threading.Event()
        self._flowing.set()
        self.delay_s = 0
        self._is_cut = False
        self._trigger = None
        self._connections = []
        threading.Thread(target=self._accept, daemon=True).start()

    def freeze(self):
        self._flowing.clear()

    def cut(self):
        self._is_cut = True
        _close(*self._connections)

    def heal(self):
        self._is_cut = False
        self._flowing.set()

    def lose_response(self, opcodes, containing=b""):
        """Lets the server process the next matching request, and cuts the link in place of delivering the response."""
        self.has_lost.clear()
        self.before_response(opcodes, lambda: (self.cut(), self.has_lost.set()), containing)

    def before_response(self, opcodes, action, containing=b""):
        """Calls `action` when the server has responded to the next matching request."""
        self._trigger = (opcodes, containing, action)

    def close_session(self):
        """Takes over the client's session and ends it."""
        self.cut()
        server, responses = self._resume_session()
        with server:
            _send(server, struct.pack(">ii", 1, _CLOSE_SESSION))
            next(responses, None)
        self.heal()

    def keep_session(self, path):
        """Takes over the session of a client that is cut off, and creates the ephemeral znode `path` in it.

        The session then lives until this link is closed, unless the client resumes it.
        """
        server, responses = self._resume_session()
        self._connections.append(server)
        acl = struct.pack(">iii5si6s", 1, 31, 5, b"world", 6, b"anyone")
        _send(
            server, struct.pack(f">iii{len(path)}si", 1, _CREATE, len(path), path.encode(), 0) + acl + (1).to_bytes(4)
        )
        assert next(responses)[12:16] == bytes(4), f"cannot create {path}"

        def ping():
            with contextlib.suppress(OSError), server:
                while True:
                    _send(server, struct.pack(">ii", -2, *PING))
                    time.sleep(1)

        threading.Thread(target=ping, daemon=True).start()

    def _resume_session(self):
        server = _dial(self._servers)
        _send(server, struct.pack(">iqiqi", 0, 0, 30_000, self.session, len(self._password)) + self._password)
        responses = _frames(server)
        next(responses)
        return server, responses

    def close(self):
        _close(self._listener)
        self._listener.close()
        self.cut()
        self._flowing.set()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client):
        with contextlib.suppress(OSError), client, _dial(self._servers) as server:
            self._connections += [client, server]
            if self._is_cut:
                return
            for connection in (client, server):
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            actions = {}
            responses = threading.Thread(target=self._pump, args=(server, client, self._response, actions), daemon=True)
            responses.start()
            self._pump(client, server, self._request, actions)
            responses.join()

    def _pump(self, source, sink, inspect, actions):
        with contextlib.suppress(OSError):
            self._forward(source, sink, inspect, actions)
        self._flowing.wait()
        _close(source, sink)

    def _forward(self, source, sink, inspect, actions):
        for number, body in enumerate(_frames(source)):
            self._flowing.wait()
            _send(sink, inspect(body, number == 0, actions))

    def _request(self, body, is_handshake, actions):
        if is_handshake:
            requested = int.from_bytes(body[12:16])
            return body[:12] + min(requested, self._timeout_ms_max or requested).to_bytes(4) + body[16:]
        if self._trigger and int.from_bytes(body[4:8]) in self._trigger[0] and self._trigger[1] in body:
            actions[body[:4]], self._trigger = self._trigger[2], None
        return body

    def _response(self, body, is_handshake, actions):
        if is_handshake:
            _, timeout_ms, session, length = struct.unpack_from(">iiqi", body)
            if timeout_ms > 0:
                self.session, self._password = session, body[20 : 20 + length]
        elif body[:4] in actions:
            actions.pop(body[:4])()
        time.sleep(self.delay_s)
        return body


class OpaqueLink(Link):
    """A link for TLS. It can only be cut or frozen."""

    def _forward(self, source, sink, inspect, actions):
        while chunk := source.recv(65536):
            self._flowing.wait()
            sink.sendall(chunk)
