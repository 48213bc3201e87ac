"""The second session of a client from `connect`. It holds the locks of jobs, and outlasts an outage of 20 s."""

import os
import threading

from kazoo.client import KazooClient

from ._runtime import Runtime
from ._start import Settings, Startup, discard
from ._ticket import JOB, TicketFile

_TIMEOUT_S = 40.0
# How long closing this session may delay the first client's `stop`.
_CLOSE_S = 2.0


def job_client(client: KazooClient) -> KazooClient:
    """Returns the client for a job's lock, which may still be connecting. It never blocks."""
    session: JobSession | None = getattr(client, "_quorate_job_session", None)
    return session.client() if session else client


class JobSession:
    """Attaches itself to `first`, opens on first need, and closes with `first`."""

    def __init__(self, first: KazooClient, settings: Settings, ticket: TicketFile | None) -> None:
        self._first, self._settings, self._ticket = first, settings, ticket
        self._second: Startup | None = None
        self._mutex = threading.RLock()
        # A state listener would miss the stop of a client that has never had a session.
        self._stop_first, first.stop = first.stop, self._stop
        first._quorate_job_session = self

    def client(self) -> KazooClient:
        first = self._first
        connection = Runtime.of(first, "a job").connection
        with self._mutex:
            if connection.is_closed:
                return first
            if self._second and (self._second.runtime.pid != os.getpid() or self._second.runtime.connection.is_closed):
                self._close()
            if not self._second:
                # kazoo removes a SASL login from its `auth_data`.
                logins = first.auth_data.union(self._settings.options.get("auth_data") or ())
                self._second = Startup(self._settings.sibling(timeout=_TIMEOUT_S, auth_data=logins), retries_login=True)
                self._second.runtime.connection.pace_s = self._settings.options["timeout"]
                if self._ticket:
                    self._ticket.follow(self._second.client, JOB)
            # The program may have changed these since.
            second = self._second.client
            second.hosts = first.hosts
            for credential in first.auth_data - second.auth_data:
                second.add_auth_async(*credential)
            return second

    def _stop(self) -> None:
        try:
            self._stop_first()
        finally:
            with self._mutex:
                self._close(_CLOSE_S)

    def _close(self, limit_s: float = 0.0) -> None:
        second, self._second = self._second, None
        # A forked child must not close its parent's session.
        if second and second.runtime.pid == os.getpid():
            discard(second.client).wait(limit_s if second.client.connected else 0.0)
