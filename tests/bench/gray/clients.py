"""Blocking clients that use one connection to one server, and raise `FAILURES` instead of retrying."""

import base64
import http.client
import json
import socket
import struct
from typing import Any

ZOOKEEPER_PORT, ETCD_PORT = 2181, 2379
FAILURES = (OSError, http.client.HTTPException, struct.error)
# From ZooKeeper's ZooDefs.java and KeeperException.java.
CREATE, GET_DATA, SYNC, PING, PING_XID, NO_NODE = 1, 4, 9, 11, -2, -101


def _sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


class SessionExpired(ConnectionError):
    pass


class ZooKeeperClient:
    def __init__(
        self, host: str, timeout_s: float, session_ms: int = 40_000, session: tuple[int, bytes] | None = None
    ) -> None:
        """Resumes `session`, which is an ID and a password, or opens a new one."""
        self._socket = socket.create_connection((host, ZOOKEEPER_PORT), timeout_s)
        self._stream, self._xid = self._socket.makefile("rb"), 0
        number, password = session or (0, bytes(16))
        response = self._exchange(struct.pack(">iqiq", 0, 0, session_ms, number) + _sized(password))
        _, granted_ms, number, _, password = struct.unpack_from(">iiqi16s", response)
        if granted_ms <= 0:
            raise SessionExpired
        self.session = (number, password)

    def _exchange(self, frame: bytes) -> bytes:
        self._socket.sendall(_sized(frame))
        (length,) = struct.unpack(">i", self._stream.read(4))
        return struct.unpack(f"{length}s", self._stream.read(length))[0]

    def _call(self, operation: int, path: str, rest: bytes) -> bytes:
        self._xid += 1
        response = self._exchange(struct.pack(">ii", self._xid, operation) + _sized(f"/{path}".encode()) + rest)
        error = struct.unpack_from(">iqi", response)[2]
        if error not in (0, NO_NODE):
            raise ConnectionError(f"ZooKeeper error {error}")
        return response[16:]

    def create(self, key: str, value: bytes) -> None:
        self._call(
            CREATE, key, _sized(value) + struct.pack(">ii", 1, 31) + _sized(b"world") + _sized(b"anyone") + bytes(4)
        )

    def ping(self) -> None:
        self._exchange(struct.pack(">ii", PING_XID, PING))

    def sync(self) -> None:
        self._call(SYNC, "", b"")

    def read(self, key: str) -> bytes:
        """Returns the server's local value, which is empty for a missing key."""
        response = self._call(GET_DATA, key, b"\0")
        return response[4 : 4 + int.from_bytes(response[:4], "big")]


class EtcdClient:
    def __init__(self, host: str, timeout_s: float) -> None:
        self._connection = http.client.HTTPConnection(host, ETCD_PORT, timeout=timeout_s)

    def call(self, method: str, **fields: object) -> dict[str, Any]:
        body = json.dumps(fields, default=lambda value: base64.b64encode(value).decode())
        self._connection.request("POST", f"/v3/{method}", body)
        response = self._connection.getresponse()
        text = response.read()
        if response.status != 200:
            raise ConnectionError(text)
        return json.loads(text)

    def create(self, key: str, value: bytes) -> None:
        self.call("kv/put", key=key.encode(), value=value)

    def sync(self) -> None:
        self.call("kv/range", key=b"none")

    def read(self, key: str) -> bytes:
        """Returns the server's local value, which is empty for a missing key."""
        pairs = self.call("kv/range", key=key.encode(), serializable=True).get("kvs")
        return base64.b64decode(pairs[0]["value"]) if pairs else b""


def zookeeper_leads(host: str) -> bool:
    with socket.create_connection((host, ZOOKEEPER_PORT), 2) as connection:
        connection.sendall(b"srvr")
        return b"Mode: leader" in connection.makefile("rb").read()


def etcd_leads(host: str) -> bool:
    status = EtcdClient(host, 2).call("maintenance/status")
    return status.get("leader") == status["header"]["member_id"]
