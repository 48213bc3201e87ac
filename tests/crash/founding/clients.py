"""Minimal clients for HTTP, etcd's JSON gateway and ZooKeeper's protocol.

Each call makes one attempt on a new connection to one port, and returns None after any error. A client library would
retry, and would avoid a server whose zxid is lower than one that it has seen, which hides a second history.
"""

import base64
import http.client
import json
import socket
import struct
from typing import Any

HOST = "127.0.0.1"
TIMEOUT_S = 15

# Operation codes, from ZooKeeper's ZooDefs.java.
CREATE, DELETE, GET_DATA, GET_CHILDREN, SYNC, CLOSE_SESSION = 1, 2, 4, 8, 9, -11


def http_request(port: int, path: str, body: object = None) -> bytes | None:
    """Sends a GET, or a POST of JSON. Returns the body of a response with status 200."""
    connection = http.client.HTTPConnection(HOST, port, timeout=TIMEOUT_S)
    try:
        connection.request(*(("GET", path) if body is None else ("POST", path, json.dumps(body))))
        response = connection.getresponse()
        return response.read() if response.status == 200 else None
    except OSError, http.client.HTTPException:
        return None
    finally:
        connection.close()


def etcd_call(port: int, method: str, **fields: object) -> dict[str, Any] | None:
    response = http_request(port, f"/v3/{method}", fields)
    return json.loads(response) if response else None


def etcd_put(port: int, key: str) -> int | None:
    """Returns the revision of the write."""
    response = etcd_call(port, "kv/put", key=base64.b64encode(key.encode()).decode())
    return None if response is None else int(response["header"]["revision"])


def etcd_keys(port: int) -> set[str] | None:
    """Returns all keys, by a linearizable read."""
    response = etcd_call(port, "kv/range", key="AA==", range_end="AA==", keys_only=True)
    return None if response is None else {base64.b64decode(it["key"]).decode() for it in response.get("kvs", [])}


def _sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def _zookeeper_call(port: int, *requests: tuple[int, bytes]) -> tuple[int, bytes] | None:
    """Sends requests in a new session. Returns the zxid and the body of the last response."""
    try:
        with socket.create_connection((HOST, port), TIMEOUT_S) as connection, connection.makefile("rb") as stream:

            def exchange(frame: bytes) -> bytes:
                connection.sendall(_sized(frame))
                (length,) = struct.unpack(">i", stream.read(4))
                return struct.unpack(f"{length}s", stream.read(length))[0]

            exchange(struct.pack(">iqiq", 0, 0, 30_000, 0) + _sized(bytes(16)))
            for xid, (operation, body) in enumerate(requests, 1):
                response = exchange(struct.pack(">ii", xid, operation) + body)
                _, zxid, error = struct.unpack_from(">iqi", response)
                if error:
                    return None
            connection.send(_sized(struct.pack(">ii", len(requests) + 1, CLOSE_SESSION)))
            return zxid, response[16:]
    except OSError, struct.error:
        return None


def zookeeper_put(port: int, key: str) -> int | None:
    """Creates a child of the root. Returns the zxid in the response."""
    open_acl = struct.pack(">ii", 1, 31) + _sized(b"world") + _sized(b"anyone")
    response = _zookeeper_call(port, (CREATE, _sized(f"/{key}".encode()) + _sized(b"") + open_acl + bytes(4)))
    return None if response is None else response[0]


def zookeeper_delete(port: int, key: str) -> None:
    _zookeeper_call(port, (DELETE, _sized(f"/{key}".encode()) + struct.pack(">i", -1)))


def zookeeper_get(port: int, path: str) -> bytes | None:
    """Returns the data of a znode, after a sync."""
    response = _zookeeper_call(port, (SYNC, _sized(b"/")), (GET_DATA, _sized(path.encode()) + b"\0"))
    return None if response is None else response[1][4 : 4 + int.from_bytes(response[1][:4], "big")]


def zookeeper_keys(port: int) -> set[str] | None:
    """Returns the children of the root, after a sync."""
    response = _zookeeper_call(port, (SYNC, _sized(b"/")), (GET_CHILDREN, _sized(b"/") + b"\0"))
    if response is None:
        return None
    names, rest = set(), response[1][4:]
    while rest:
        end = 4 + int.from_bytes(rest[:4], "big")
        names.add(rest[4:end].decode())
        rest = rest[end:]
    return names - {"zookeeper"}
