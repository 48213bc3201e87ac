"""A client that holds a lock and writes through the Service, to show that a procedure causes no outage."""

import itertools
import select
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss, NodeExistsError
from kazoo.retry import KazooRetry

from .control_plane import TIMEOUT_S, until
from .node import Node


def _proxy_service(cleanup: ExitStack, node: Node) -> str:
    """Like kube-proxy, passes each connection to one of the client Service's endpoints. Returns its address."""
    turns = itertools.count()

    class Forward(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            if not (endpoints := node.endpoints("zk-quorate")):
                return
            address = endpoints[next(turns) % len(endpoints)]["ip"]
            with suppress(OSError), socket.create_connection((address, 2181), timeout=2) as server:
                peers = {server: self.request, self.request: server}
                while data := (source := select.select(peers, [], [])[0][0]).recv(1 << 16):
                    peers[source].sendall(data)

    proxy = cleanup.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", 0), Forward))
    threading.Thread(target=proxy.serve_forever).start()
    cleanup.callback(proxy.shutdown)
    return f"127.0.0.1:{proxy.server_address[1]}"


@contextmanager
def uninterrupted(node: Node) -> Iterator[Callable[[], None]]:
    """Fails if the session, its lock or an acknowledged write is lost. Yields a function that awaits more writes."""
    with ExitStack() as cleanup:
        retry = KazooRetry(max_tries=-1, max_delay=0.5)
        client = KazooClient(_proxy_service(cleanup, node), timeout=20, connection_retry=retry)
        pool, stopped = cleanup.enter_context(ThreadPoolExecutor()), threading.Event()
        cleanup.callback(client.close)
        cleanup.callback(client.stop)
        cleanup.callback(stopped.set)
        client.start(TIMEOUT_S)
        session, lock = client.client_id[0], client.Lock("/lock", "holder")
        lock.acquire()
        parent = client.create("/written-", sequence=True)
        written: list[str] = []

        def write() -> None:
            while not stopped.wait(0.05):
                name = str(len(written))
                with suppress(ConnectionLoss):
                    with suppress(NodeExistsError):
                        client.create(f"{parent}/{name}")
                    written.append(name)

        def await_writes() -> None:
            count = len(written) + 20
            until("writes succeed", lambda: writer.done() or len(written) >= count)
            if writer.done():
                writer.result()

        writer = pool.submit(write)
        yield await_writes
        await_writes()
        stopped.set()
        writer.result()
        assert not (lost := set(written) - set(client.get_children(parent))), f"acknowledged and lost: {lost}"
        assert client.client_id[0] == session, "the session has expired"
        assert lock.contenders() == ["holder"], "the lock was lost"
