"""`connect`, which sets up a kazoo client for locks."""

import contextlib
import logging
import os
from typing import Any

from kazoo.client import KazooClient

from . import _killed, _settings
from ._errors import InvalidSettings, Unavailable
from ._job_session import JobSession
from ._loop import log, now, start_thread
from ._start import Settings, Startup
from ._ticket import TicketFile

_SESSION_S = 10.0
# How long closing a dead process's session may delay startup.
_TAKEOVER_S = 3.0


def connect(
    servers: str | None = None, *, ticket_file: str | os.PathLike[str] | None = None, **options: Any
) -> KazooClient:
    """Returns a started kazoo client with a 10 s session, which reconnects about once a second after a failure.

    `servers` is a connect string, and defaults to QUORATE_SERVER, or else 127.0.0.1:2181. TLS and login come from
    QUORATE_CA, QUORATE_CERT, QUORATE_KEY, QUORATE_SERVER_NAME and QUORATE_AUTH. `options` are those of `KazooClient`.
    Unless they set `timeout`, jobs get a second session of 40 s. With `ticket_file`, this closes the sessions of the
    file's previous owner, which must have exited, and keeps the file until this process exits, or connects with it
    again after stopping the client.

    After one session timeout without a server, this logs the cause, and returns a client that keeps connecting.
    Raises `InvalidSettings` or `TicketInUse`.
    """
    servers, tls = servers or _settings.default_servers(), _settings.Tls.from_variables(options)
    settings = Settings(servers, tls, _settings.with_login({"timeout": _SESSION_S, **options}))
    claim = contextlib.nullcontext() if ticket_file is None else TicketFile(os.fspath(ticket_file))
    with claim as ticket, Startup(settings) as startup:
        if "timeout" not in options:
            JobSession(startup.client, settings, ticket)
        try:
            startup.wait(settings.options["timeout"])
        except Unavailable as error:
            if startup.runtime.connection.is_closed:  # The caller's `connection_retry` has given up.
                raise
            log.warning("%s; still connecting in the background", error)
            startup.runtime.connection.retries_login = True
            if ticket:
                ticket.follow(startup.client)
            start_thread("startup", _finish_later, startup, settings, ticket)
        else:
            if ticket:
                _take_over(ticket, settings)
                ticket.follow(startup.client)
    return startup.client


def _finish_later(startup: Startup, settings: Settings, ticket: TicketFile | None) -> None:
    while not startup.runtime.connection.is_closed:
        try:
            startup.wait(_SESSION_S)
        except Unavailable:
            continue
        except InvalidSettings as error:
            log.error("%s", error)
            return
        if ticket:
            _take_over(ticket, settings)
        return


def _take_over(ticket: TicketFile, settings: Settings) -> None:
    # kazoo would warn that the session has expired, which is the usual case.
    quiet = logging.getLogger("quorate_locks.takeover")
    quiet.setLevel(logging.CRITICAL)
    for session in ticket.abandoned:
        deadline = now() + _TAKEOVER_S
        try:
            with Startup(settings.sibling(client_id=session, logger=quiet)) as startup:
                startup.wait(_TAKEOVER_S)
            _killed.close(startup.client, deadline)
        except Exception as error:  # noqa: BLE001 - the session also ends without this
            log.warning("cannot close the previous session %#x, so it has to expire: %s", session[0] % 2**64, error)
    ticket.forget_abandoned()
