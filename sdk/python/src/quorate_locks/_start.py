"""Starts a kazoo client, and explains why it got no session."""

import contextlib
import logging
from dataclasses import dataclass
from functools import partial
from typing import Any, Self

from kazoo import exceptions
from kazoo.client import KazooClient
from kazoo.handlers.threading import SequentialThreadingHandler

from ._connection import Causes, Handler
from ._errors import InvalidSettings, Unavailable
from ._loop import Latch, now, start_thread
from ._requests import TRANSIENT
from ._runtime import Runtime
from ._settings import OWN_TLS_OPTIONS, Tls

# kazoo adds up to 40% of jitter.
_BACKOFF_MAX_S = 0.7
_POLL_S = 0.05
# The options for reaching the servers. The others, such as a handler, must not be shared with a second client.
_ACCESS = {"auth_data", "sasl_options", "randomize_hosts", "logger", *OWN_TLS_OPTIONS}


@dataclass(frozen=True)
class Settings:
    servers: str
    tls: Tls | None
    options: dict[str, Any]

    def sibling(self, **options: object) -> Self:
        """Returns the settings of another client that reaches the same servers with the same login."""
        access = {name: value for name, value in self.options.items() if name in _ACCESS}
        return type(self)(self.servers, self.tls, access | options)


class Startup:
    """A client on its way to its first session."""

    def __init__(self, settings: Settings, retries_login: bool = False) -> None:
        options, self._tls, self._failure = settings.options, settings.tls, f"cannot connect to {settings.servers}"
        handler = options.get("handler") or SequentialThreadingHandler()
        self._causes = Causes(options.get("logger") or logging.getLogger("kazoo.client"))
        retry = {"max_tries": -1, "max_delay": _BACKOFF_MAX_S, "sleep_func": handler.sleep_func}
        options = {"connection_retry": retry, **options, "handler": handler, "logger": self._causes}
        if self._tls:
            options.update(use_ssl=True, handler=Handler(handler, create_connection=partial(self._tls.dial, handler)))
        try:
            self.client = KazooClient(settings.servers, **options)
        except ValueError as error:
            raise InvalidSettings(f"{self._failure}: {error}: use HOST:PORT,HOST:PORT") from error
        self.runtime = Runtime.of(self.client, settings.servers)
        self.runtime.leaves_handshakes, self.runtime.connection.retries_login = True, retries_login
        self._connected = self.runtime.connection.start()
        self.runtime.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if error:
            discard(self.client)

    def wait(self, limit_s: float) -> None:
        """Returns once the session has answered a request. kazoo reports a connection before it has logged in."""
        deadline, causes, connection = now() + limit_s, self._causes, self.runtime.connection
        while (left_s := deadline - now()) > 0 and not connection.is_closed:
            if self._connected.wait(min(left_s, _POLL_S)) and self._responds(deadline - now()):
                return
        if causes.login:
            raise InvalidSettings(f"{self._failure}: the login was rejected: check QUORATE_AUTH ({causes.login})")
        if causes.certificate:
            raise InvalidSettings(f"{self._failure}: {causes.certificate}: check {self._tls or 'the TLS options'}")
        raise Unavailable(f"{self._failure} within {limit_s:g} s: {causes.last}: check the addresses and the servers")

    def _responds(self, limit_s: float) -> bool:
        client = self.client
        try:
            with contextlib.suppress(*TRANSIENT, exceptions.AuthFailedError, client.handler.timeout_exception):
                client.sync_async("/").get(timeout=max(limit_s, _POLL_S))
                return True
        except exceptions.KazooException as error:
            message = f"{self._failure}: a request was rejected with {error!r}: check QUORATE_AUTH"
            raise InvalidSettings(message) from error
        return False


def discard(client: KazooClient) -> Latch:
    """Closes a client on another thread, because that can wait for a connection attempt."""

    def close() -> None:
        client.stop()
        client.close()
        closed.open()

    closed = Latch()
    try:
        start_thread("stop", close)
    except RuntimeError:  # The process is exiting, or has reached its thread limit.
        close()
    return closed
