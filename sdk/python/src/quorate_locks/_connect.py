"""`connect`, which sets up a kazoo client for locks."""

import logging
import os
from typing import Any

from kazoo.client import KazooClient

from . import _killed, _settings
from ._loop import log, now
from ._start import start
from ._ticket import TicketFile

_SESSION_S = 10.0
# How long closing a dead process's session may delay startup.
_TAKEOVER_S = 3.0
# The options for reaching the servers. The others, such as a handler, must not be shared with a second client.
_ACCESS = {"auth_data", "sasl_options", "randomize_hosts", *_settings.OWN_TLS_OPTIONS}


def connect(
    servers: str | None = None, *, ticket_file: str | os.PathLike[str] | None = None, **options: Any
) -> KazooClient:
    """Returns a started kazoo client with a 10 s session, which reconnects about once a second after a failure.

    `servers` is a connect string, and defaults to QUORATE_SERVER, or else 127.0.0.1:2181. TLS and login come from
    QUORATE_CA, QUORATE_CERT, QUORATE_KEY, QUORATE_SERVER_NAME and QUORATE_AUTH. `options` are those of `KazooClient`.
    With `ticket_file`, this closes the session of the file's previous owner, which must have exited, and keeps the
    file until this process exits, or connects with it again after stopping the client.

    Raises `Unavailable` after one session timeout without a session, `InvalidSettings`, or `TicketInUse`.
    """
    servers = servers or _settings.default_servers()
    tls, options = _settings.Tls.from_variables(options), _settings.with_login({"timeout": _SESSION_S, **options})
    if ticket_file is None:
        return start(servers, tls, options, options["timeout"])
    with TicketFile(os.fspath(ticket_file)) as ticket:
        client = ticket.client = start(servers, tls, options, options["timeout"])
        if session := ticket.abandoned_session():
            _close(session, servers, tls, options)
        ticket.follow()
    return client


def _close(session: tuple[int, bytes], servers: str, tls: _settings.Tls | None, options: dict[str, Any]) -> None:
    deadline = now() + _TAKEOVER_S
    # kazoo would warn that the session has expired, which is the usual case.
    quiet = logging.getLogger("quorate_locks.takeover")
    quiet.setLevel(logging.CRITICAL)
    access = {name: value for name, value in options.items() if name in _ACCESS}
    try:
        client = start(servers, tls, {**access, "client_id": session, "logger": quiet}, _TAKEOVER_S)
        _killed.close(client, deadline)
    except Exception as error:  # noqa: BLE001 - the session also ends without this
        log.warning("cannot close the previous session %#x, so it has to expire: %s", session[0] % 2**64, error)
