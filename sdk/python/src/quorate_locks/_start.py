"""Starts a kazoo client, and explains why it got no session."""

import contextlib
import logging
from functools import partial
from typing import Any

from kazoo import exceptions
from kazoo.client import KazooClient
from kazoo.handlers.threading import SequentialThreadingHandler

from ._connection import Handler
from ._errors import InvalidSettings, Unavailable
from ._loop import now, start_thread
from ._requests import TRANSIENT
from ._runtime import Runtime
from ._settings import Tls

# kazoo adds up to 40% of jitter.
_BACKOFF_MAX_S = 0.7
_POLL_S = 0.05


class _Causes(logging.LoggerAdapter[logging.Logger]):
    """kazoo reports the reason for a failed connection only to its logger."""

    last = "no server has responded"
    # The last failure of a certificate, which a refused connection to another server must not hide.
    certificate = ""

    def log(self, level: int, msg: object, *args: object, **kwargs: Any) -> None:
        if level >= logging.WARNING and args:
            self.last = str(msg) % args
            if "CERTIFICATE" in self.last or "_ALERT_" in self.last:
                self.certificate = self.last
        super().log(level, msg, *args, **{"stacklevel": 2, **kwargs})


def start(servers: str, tls: Tls | None, options: dict[str, Any], limit_s: float) -> KazooClient:
    """Returns a client whose session has answered a request. kazoo reports a connection before it has logged in."""
    deadline, failure = now() + limit_s, f"cannot connect to {servers}"
    handler = options.get("handler") or SequentialThreadingHandler()
    causes = _Causes(options.get("logger") or logging.getLogger("kazoo.client"))
    retry = {"max_tries": -1, "max_delay": _BACKOFF_MAX_S, "sleep_func": handler.sleep_func}
    options = {"connection_retry": retry, **options, "handler": handler, "logger": causes}
    if tls:
        options.update(use_ssl=True, handler=Handler(handler, create_connection=partial(tls.dial, handler)))
    try:
        client = KazooClient(servers, **options)
    except ValueError as error:
        raise InvalidSettings(f"{failure}: {error}: use HOST:PORT,HOST:PORT") from error
    runtime = Runtime.of(client, servers)
    runtime.leaves_handshakes = True
    states: list[str] = []
    client.add_listener(states.append)
    try:
        connected = client.start_async()
        while (left_s := deadline - now()) > 0:
            is_connected = connected.wait(min(left_s, _POLL_S))
            # This has no effect until kazoo has resolved a server's name.
            runtime.start()
            if states and runtime.connection.is_closed:
                raise InvalidSettings(f"{failure}: the login was rejected: check QUORATE_AUTH ({causes.last})")
            if is_connected and _responds(client, deadline - now(), failure):
                return client
        if causes.certificate:
            raise InvalidSettings(f"{failure}: {causes.certificate}: check {tls or 'the TLS options'}")
        raise Unavailable(f"{failure} within {limit_s:g} s: {causes.last}: check the addresses and the servers")
    except BaseException:
        # This can wait for a connection attempt.
        start_thread("stop", discard, client)
        raise
    finally:
        client.remove_listener(states.append)


def _responds(client: KazooClient, limit_s: float, failure: str) -> bool:
    try:
        with contextlib.suppress(*TRANSIENT, exceptions.AuthFailedError, client.handler.timeout_exception):
            client.sync_async("/").get(timeout=max(limit_s, _POLL_S))
            return True
    except exceptions.KazooException as error:
        raise InvalidSettings(f"{failure}: a request was rejected with {error!r}: check QUORATE_AUTH") from error
    return False


def discard(client: KazooClient) -> None:
    client.stop()
    client.close()
