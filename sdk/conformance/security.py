"""The contract over TLS and SASL, with each client at its own default settings."""

import functools
import socket
import ssl
import struct

from cells import stopped
from holders import IMPLEMENTATIONS
from kazoo.security import make_acl

# go-zookeeper has no SASL.
CLIENTS = {"tls": IMPLEMENTATIONS, "sasl": [it for it in IMPLEMENTATIONS if it != "go"]}


def handover_and_partition(cell, security):
    """Rules 1, 2, 3 and 6."""

    def settings():
        link = cell.tls_link() if security == "tls" else cell.link()
        return {"link": link, "timeout_s": 0, "implementation": cell.implementation}

    cell.admin.ensure_path(cell.path)
    if security == "sasl":
        cell.admin.set_acls(cell.path, [make_acl("sasl", "worker", all=True), make_acl("world", "anyone", read=True)])
    first = cell.hold(security, **settings())
    second = cell.queue_up(security, **settings())
    first.finish()
    second.expect("start")
    third = cell.queue_up(security, **settings())
    second.link.freeze()
    second.expect("signal")
    second.finish(stopped(cell), "lost")
    third.expect("start")
    third.finish()


def one_record_per_response(cell):
    """kazoo and the C client wait for the socket after each response, and would not find a second one in its record."""
    context = ssl.create_default_context(cafile=cell.servers.certificates / "ca.pem")
    context.load_cert_chain(cell.servers.certificates / "client.pem")
    host, port = cell.servers.tls_addresses[0].split(":")
    with context.wrap_socket(socket.create_connection((host, int(port)), 60), server_hostname=host) as server:

        def receive():
            server.recv(int.from_bytes(server.recv(4)))
            assert not server.pending()

        server.sendall(struct.pack(">iiqiqi16x", 44, 0, 0, 30_000, 0, 16))
        receive()
        # Pipelined requests for the root's stat.
        server.sendall(b"".join(struct.pack(">iiii1s?", 14, xid, 3, 1, b"/", False) for xid in range(1, 101)))
        for _ in range(100):
            receive()


SECURED = {"one_record_per_response-tls": (one_record_per_response, "all")} | {
    f"{security}_with_defaults-{it}": (functools.partial(handover_and_partition, security=security), it)
    for security, implementations in CLIENTS.items()
    for it in implementations
}
