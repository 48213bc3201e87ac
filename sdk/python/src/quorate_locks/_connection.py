"""All use of kazoo's private state: the negotiated timeout, raw requests, and the choice of a server.

Responses and watches bypass kazoo's callback threads, so a callback that blocks, or takes a lock, delays no lock.
"""

import contextlib
import logging
import math
import random
import socket
import threading
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError
from functools import partial
from typing import Any

from kazoo import exceptions
from kazoo.client import KazooClient
from kazoo.protocol.connection import STOP_CONNECTING
from kazoo.protocol.states import KeeperState
from kazoo.retry import KazooRetry

from ._errors import UnusableClient
from ._loop import has_green_threads, now, start_thread
from ._resolver import Resolver, Server

_TLS_SETTINGS = ("use_ssl", "keyfile", "certfile", "ca", "keyfile_password", "verify_certs", "check_hostname")
_REPLACED = ("_read_socket", "_connect_attempt", "_authenticate_with_sasl", "_expand_client_hosts")


class Causes(logging.LoggerAdapter[logging.Logger]):
    """kazoo reports the reason for a failed connection only to its logger."""

    last = "no server has responded"
    # The last failures of a certificate and a login, which a refused connection to another server must not hide.
    certificate = login = ""

    def log(self, level: int, msg: object, *args: object, **kwargs: Any) -> None:
        if level >= logging.WARNING and args:
            self.last = str(msg) % args
            if "CERTIFICATE" in self.last or "_ALERT_" in self.last:
                self.certificate = self.last
            elif self.last.startswith("AUTH_FAILED"):
                self.login = self.last
        super().log(level, msg, *args, **{"stacklevel": 2, **kwargs})


class Watcher:
    """A watch that runs on kazoo's connection thread, so `action` must not block."""

    def __init__(self, action: Callable[[], object]) -> None:
        self.action = action

    def __call__(self, _event: object) -> None:
        self.action()


class Call:
    """A request, with the methods by which kazoo completes it. `on_done` must not block."""

    def __init__(self, request: object, on_done: Callable[[], object]) -> None:
        self.request = request
        self._on_done = [on_done]
        self._outcome: Any = None
        self.sent_at = now()
        self.session: object = None

    def set(self, outcome: object) -> None:
        """Only the first outcome counts."""
        try:
            on_done = self._on_done.pop()
        except IndexError:
            return
        self._outcome = outcome
        on_done()

    set_exception = set

    def get(self) -> Any:
        if isinstance(self._outcome, Exception):
            raise self._outcome
        return self._outcome


def defect(client: KazooClient) -> str:
    """Returns the reason why this process cannot use `client`, or an empty string."""
    name = getattr(client.handler, "name", "")
    if ("gevent" in name or "eventlet" in name) and not has_green_threads():
        return f"kazoo's {name} needs monkey-patched threads: patch them, or use the default handler"
    thread = client._connection._connection_routine
    if isinstance(thread, threading.Thread) and not thread.is_alive() and not _is_closed(client):
        return "the client was started before a fork, which ended its threads: start a new client in this process"
    return ""


def _is_closed(client: KazooClient) -> bool:
    return client.client_state in (KeeperState.CLOSED, KeeperState.AUTH_FAILED)


class Handler:
    """A client's handler with some methods replaced. Other clients may share the original."""

    def __init__(self, handler: object, **methods: object) -> None:
        vars(self).update(methods, _handler=handler)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._handler, name)


def _dispatch(dispatch: Callable[[Any], None], callback: Any) -> None:
    if isinstance(callback.func, Watcher):
        callback.func.action()
    else:
        dispatch(callback)


class Connection:
    def __init__(self, client: KazooClient) -> None:
        self._client, self._inner = client, client._connection
        self.negotiated_s = self.received_at = 0.0
        # A longer session sends heartbeats and replaces a connection as promptly as one with this timeout.
        self.pace_s = math.inf
        # A connection that ends during the first login is retried, because no caller of `connect` waits for the error.
        self.retries_login = False
        self._dial: tuple[Future[socket.socket], tuple[str, int]] | None = None
        self._preferred: Server | None = None
        self._link: socket.socket | None = None
        inner, handler = self._inner, client.handler
        if not all(hasattr(inner, it) for it in _REPLACED):
            raise UnusableClient("cannot observe the connection of this kazoo: use version 2.11")
        self._read, inner._read_socket = inner._read_socket, self._read_socket
        self._attempt, inner._connect_attempt = inner._connect_attempt, self._connect_attempt
        self._log_in, inner._authenticate_with_sasl = inner._authenticate_with_sasl, self._authenticate_with_sasl
        self._resolver, inner._expand_client_hosts = Resolver(client), self.servers
        self._resolver.refresh()
        inner.handler = Handler(handler, select=self._select, create_connection=self._create_connection)
        if getattr(handler.dispatch_callback, "func", None) is not _dispatch:
            handler.dispatch_callback = partial(_dispatch, handler.dispatch_callback)

    @property
    def is_closed(self) -> bool:
        return _is_closed(self._client)

    @property
    def why_closed(self) -> str:
        causes = self._client.logger
        is_rejected = isinstance(causes, Causes) and causes.login
        return "the login was rejected: check QUORATE_AUTH" if is_rejected else "the client is not started"

    @property
    def why_unreachable(self) -> str:
        causes = self._client.logger
        return causes.last if isinstance(causes, Causes) else Causes.last

    @property
    def is_own_thread(self) -> bool:
        """True in a state listener, which runs on the thread that reads the responses."""
        return self._inner._connection_routine is threading.current_thread()

    def start(self) -> threading.Event:
        """Returns an event that is set while connected. kazoo would count as closed until a name has resolved."""
        self._client._session_callback(KeeperState.CONNECTING)
        connected: threading.Event = self._client.start_async()
        return connected

    def send(self, call: Call) -> None:
        call.sent_at, call.session = now(), self._client.client_id
        if call.session:
            self._client._call(call.request, call)
        else:
            call.set(exceptions.ConnectionLoss())

    def fail_if_dropped(self, call: Call) -> None:
        """kazoo replaces its queue when a session ends, and forgets a request that arrives at that moment."""
        if call.session != self._client.client_id:
            call.set(exceptions.ConnectionLoss())

    def current(self) -> tuple[object, tuple[str, int]] | None:
        """Returns the socket, or the attempt to open one, and the server's address."""
        if dial := self._dial:
            return dial
        link = self._link
        try:
            return (link, link.getpeername()[:2]) if link else None
        except OSError:
            return None

    def servers(self) -> list[Server]:
        """Resolves the connect string, which can block. kazoo calls this for each round of connection attempts."""
        servers = self._resolver.resolve()
        if self._client.randomize_hosts:
            random.shuffle(servers)
        return servers

    def open(self, server: Server, timeout_s: float) -> socket.socket:
        """Opens a separate connection with the client's TLS settings."""
        client = self._client
        settings = {name: getattr(client, name) for name in _TLS_SETTINGS} | {"hostname": server.host}
        link: socket.socket = client.handler.create_connection(address=server[1:], timeout=timeout_s, **settings)
        return link

    def move(self, link: object, server: Server) -> None:
        """Drops a result of `current`, and makes the client try `server` next."""
        self._preferred = server
        with contextlib.suppress(OSError, InvalidStateError):
            if isinstance(link, Future):
                link.set_exception(TimeoutError(0, "the server is silent"))
            elif isinstance(link, socket.socket):
                # SSLSocket.shutdown would discard the TLS state while kazoo's thread uses it.
                socket.socket.shutdown(link, socket.SHUT_RDWR)

    def _read_socket(self, read_timeout: float) -> Any:
        # kazoo does not store the negotiated timeout. It only passes two thirds of it to this method.
        self.negotiated_s = round(read_timeout * 1.5, 3)
        return self._read(read_timeout)

    def _authenticate_with_sasl(self, host: str, timeout: float) -> None:
        """kazoo takes a connection that ends during SASL for a rejected login, and closes the client for good."""
        try:
            self._log_in(host, timeout)
        except exceptions.AuthFailedError as error:
            # Old ZooKeeper servers do reject a login that way, so the first one counts unless `move` has ended it.
            may_retry = self.retries_login or self._preferred or self.negotiated_s
            if may_retry and isinstance(error.__cause__, exceptions.ConnectionDropped):
                raise error.__cause__ from None
            raise

    def _select(self, readers: list[socket.socket], writers: list[socket.socket], *others: object) -> Any:
        # kazoo lists the server's socket first.
        self._link = (readers or writers)[0]
        ready = self._client.handler.select(readers, writers, *others)
        if self._link in ready[0]:
            self.received_at = now()
        return ready

    def _connect_attempt(self, host: str, ip: str, port: int, retry: KazooRetry) -> object:
        """Returns when the connection has ended, with a true value if kazoo must stop connecting."""
        return self._steer(retry) or self._attempt_anew(Server(host, ip, port), retry) or self._steer(retry)

    def _attempt_anew(self, server: Server, retry: KazooRetry) -> object:
        """kazoo's round spans connections, so its address can be days old, and belong to another ensemble by now."""
        found = [it for it in self.servers() if it.host == server.host]
        return self._attempt(*(server if server in found else found[0]), retry) if found else None

    def _steer(self, retry: KazooRetry) -> object:
        """The retry's `interrupt` returns true once the client is stopped."""
        while (server := self._preferred) and not retry.interrupt():
            self._preferred = None
            # The probes may have found this address before the session ended.
            status = self._attempt(*server, retry) if self._client._session_id else self._attempt_anew(server, retry)
            if status:
                return status
        return retry.interrupt() and STOP_CONNECTING

    def _create_connection(self, address: tuple[str, int], **settings: Any) -> socket.socket:
        """Connects on another thread, because `move` cannot interrupt a TCP or TLS handshake."""
        dial: Future[socket.socket] = Future()
        if now() - self.received_at < self.negotiated_s:
            # While the session may be alive, the pauses between TCP's retransmissions must stay short.
            settings["timeout"] = min(settings["timeout"], self.pace_s / 5)

        def connect() -> None:
            try:
                dial.set_result(link := self._client.handler.create_connection(address=address, **settings))
            except InvalidStateError:
                link.close()
            except Exception as error:  # noqa: BLE001 - kazoo's thread raises it
                with contextlib.suppress(InvalidStateError):
                    dial.set_exception(error)

        try:
            start_thread("connect", connect)
        except RuntimeError:  # The process is exiting, or has reached its thread limit.
            connect()
        self._dial = dial, address
        try:
            link = dial.result()
        finally:
            self._dial = None
        if self.pace_s < math.inf and hasattr(socket, "TCP_USER_TIMEOUT"):
            # After 20 s of lost packets, the next retransmission would come too late for the lease.
            with contextlib.suppress(OSError):
                link.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(self.pace_s * 1000 / 2))
        return link
