"""The ticket file, with which a restarted process or `quorate sessions close` closes a dead process's session.

The kernel's locks are the proof of death. The owner alone holds FILE.lock. It shares FILE.busy with its forked
children, which may still do its work after it has died. Both also protect FILE.job, the ticket of the jobs' session.
"""

import contextlib
import os
import re
import struct
import sys
import threading
from pathlib import Path
from typing import Self

from kazoo.client import KazooClient
from kazoo.protocol.states import KeeperState

from ._errors import InvalidSettings, TicketInUse
from ._loop import log

if sys.platform != "win32":
    import fcntl

# As kazoo's `client_id`.
type Session = tuple[int, bytes]

JOB = ".job"
# Java's writer has the prefix.
_TICKET = re.compile(rb"(?:fcntl:)?([0-9a-fA-F]{1,16})-[0-9a-fA-F]{1,16}-([0-9a-fA-F]{32})")
# The descriptors of FILE.lock. A forked child closes them, or it would prevent the restart of its parent.
_owned: set[int] = set()
# This process's owner of each path.
_latest: dict[str, TicketFile] = {}


def _disown() -> None:
    _latest.clear()
    while _owned:
        os.close(_owned.pop())


if sys.platform != "win32":
    os.register_at_fork(after_in_child=_disown)


class TicketFile:
    """Entering takes the file, unless the block raises. Once its client is stopped, this process can take it again."""

    def __init__(self, path: str) -> None:
        self._path, self._pid = os.path.abspath(path), os.getpid()
        self._descriptors: list[int] = []
        self._mutex = threading.Lock()
        # The session in each file that this process has written, by suffix.
        self._saved: dict[str, Session] = {}
        # Why the previous owner's work may still be running.
        self._doubt = ""
        self._client: KazooClient = None
        # The previous owner's sessions that are safe to close.
        self.abandoned: list[Session] = []

    def __enter__(self) -> Self:
        if sys.platform == "win32":
            raise InvalidSettings("ticket files need flock, which Windows does not have: omit ticket_file")
        try:
            self._lock()
        except OSError as error:
            self.__exit__(type(error), error, None)
        self.abandoned = [it for suffix in ("", JOB) if (it := self._read(self._path + suffix))]
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if error is None:
            _latest[self._path] = self
            return
        self._release()
        if isinstance(error, BlockingIOError):
            advice = "give each client its own ticket file"
            raise TicketInUse(f"{self._path} belongs to a process that is still running: {advice}") from None
        if isinstance(error, OSError):
            advice = "choose a file in a local directory that this user can write"
            raise InvalidSettings(f"cannot use the ticket file {self._path}: {error}: {advice}") from error

    def _release(self) -> None:
        with self._mutex:
            while self._descriptors:
                _owned.discard(descriptor := self._descriptors.pop())
                os.close(descriptor)

    def _lock(self) -> None:
        previous = _latest.get(self._path)
        if previous and previous._client.client_state == KeeperState.CLOSED and (own := _latest.pop(self._path, None)):
            own._release()
        if not os.path.exists(self._path + ".lock"):
            self._doubt = "it had no .lock file, so it may be a copy or link whose owner is running"
        _owned.add(owner := self._open(".lock"))
        fcntl.flock(owner, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if sys.platform == "linux":
            # Here Java's lock does not conflict with flock. Unlike lockf's, this one survives another open and close.
            fcntl.fcntl(owner, fcntl.F_OFD_SETLK, struct.pack("h", fcntl.F_WRLCK).ljust(64, b"\0"))
        os.set_inheritable(busy := self._open(".busy"), True)
        try:
            fcntl.flock(busy, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            self._doubt = "a child of its previous owner is still running"
        fcntl.flock(busy, fcntl.LOCK_SH | fcntl.LOCK_NB)

    def _open(self, suffix: str) -> int:
        self._descriptors.append(os.open(self._path + suffix, os.O_RDWR | os.O_CREAT, 0o600))
        return self._descriptors[-1]

    def _read(self, path: str) -> Session | None:
        try:
            ticket = _TICKET.fullmatch(Path(path).read_bytes().strip())
        except FileNotFoundError:
            return None
        except OSError:
            ticket = None
        if not ticket or self._doubt:
            reason = self._doubt if ticket else "it holds no valid ticket"
            log.warning("cannot close the session in %s, so it has to expire: %s", path, reason)
            return None
        return int.from_bytes(int(ticket[1], 16).to_bytes(8), signed=True), bytes.fromhex(ticket[2].decode())

    def forget_abandoned(self) -> None:
        """Deletes the previous owner's files, except those that this process has replaced."""
        with self._mutex:
            for suffix in {"", JOB} - self._saved.keys() if self._descriptors else ():
                with contextlib.suppress(OSError):
                    os.unlink(self._path + suffix)

    def follow(self, client: KazooClient, suffix: str = "") -> None:
        """kazoo calls a listener before it sends a request, so a session is in the file before it holds a lock."""

        def on_state(_state: object) -> None:
            try:
                self._save(client, suffix)
            except OSError as error:
                message = "cannot update %s: if this process dies, its session has to expire: %s"
                log.warning(message, self._path + suffix, error)

        client.add_listener(on_state)
        if suffix:
            on_state(None)
            return
        self._client = client
        if self._doubt:
            # The next owner might not share the doubt.
            self.forget_abandoned()
        self._save(client, suffix)

    def _save(self, client: KazooClient, suffix: str) -> None:
        if os.getpid() != self._pid:
            # A child that restarts the client does not own the file.
            return
        with self._mutex:
            session = client.client_id
            if not (self._descriptors and session and session[0]) or session == self._saved.get(suffix):
                return
            unfinished = f"{self._path}{suffix}.new"
            # It exists only after a crash, and may have other permissions.
            with contextlib.suppress(FileNotFoundError):
                os.unlink(unfinished)
            with open(os.open(unfinished, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
                file.write(f"{session[0] % 2**64:x}-0-{session[1].hex()}\n")
            os.replace(unfinished, self._path + suffix)
            self._saved[suffix] = session
