"""A contender's znode and its companion: their creation, and their deletion with the release.

Both survive a lost response. If only one of the two exists, the contender has lost its place, and deletes the other.
"""

import contextlib
import os

from kazoo import exceptions

from . import _layout
from ._directory import Directory, outcome
from ._errors import IncompatiblePath
from ._layout import Record
from ._line import Neighbour
from ._loop import log, now
from ._requests import TRANSIENT, Response
from ._session import RETRY_S
from ._tenure import GAVE_UP, RELEASED, Tenure


class Place:
    def __init__(self, tenure: Tenure, directory: Directory) -> None:
        self._tenure, self._directory, self._line = tenure, directory, directory.line
        self._target, self._session, self._identity = tenure.target, tenure.session, tenure.target.identity
        self.prefixes: list[str] = []
        # The contender's znode, and then any companion.
        self.names: list[str] = []
        # The session that owns them, or 0 if that has to be read; the session that was current at their create.
        self.owner = self._sender = 0
        # Znodes with these prefixes may exist, although their names are unknown.
        self._is_unsure = False
        self.token = 0
        self.record: Record | None = None
        # The next contender's name, and the source of its identity.
        self._successor: tuple[str, Neighbour | str | Response] | None = None

    @property
    def name(self) -> str:
        return self.names[0] if self.names else ""

    def create(self) -> Response:
        target, mark = self._target, f"_c_{_layout.tag_of_identity(self._identity)}{os.urandom(8).hex()}-"
        self._sender, self._tenure.queued_at = self._session.connected_id, now()
        self.prefixes = _layout.prefixes(target.recipe, target.naming, mark, self._sender, self._line.queue)
        self._is_unsure, self.owner, self.token, self._successor = True, 0, 0, None
        return self._directory.create_children(self.prefixes, self._identity)

    async def created(self, creation: Response) -> None:
        try:
            nodes = await outcome(creation)
        except exceptions.NoNodeError, exceptions.NoAuthError:
            self._is_unsure = False
            raise
        self.names, self._is_unsure = [it.rpartition("/")[2] for it in nodes], False
        # A transaction returns no stat. A session that is current before and after a request has sent it.
        self.owner = self._sender if self._session.connected_id == self._sender else 0
        self._line.neighbours[self.name] = Neighbour(self._identity)

    def forget(self, may_remain: bool = False) -> None:
        """Pass `may_remain` after a NoNode error, which does not show that both znodes are gone."""
        self._is_unsure |= may_remain and len(self.names) > 1
        self._line.forget(self.name)
        self.names = []

    async def find(self) -> None:
        """Looks for the znodes after a lost response or a deletion. The sync is answered after their create."""
        if not self._is_unsure:
            return
        await self._directory.sync()
        try:
            children, _ = await self._directory.children()
            found = [name for prefix in self.prefixes for name in children if name.startswith(prefix)]
            if len(found) == len(self.prefixes):
                self.names = found
            elif found:
                await self._directory.delete(found)
        except exceptions.NoNodeError:
            pass
        self._is_unsure = False

    def find_successor(self) -> bool:
        """Prepares the handover from the latest list. New contenders join behind it, so any list with ours will do."""
        if self._target.recipe == _layout.LOCK:
            name = _layout.successor(self._line.queue, self.name)
            if name and not (self._successor and self._successor[0] == name):
                known = self._line.neighbours.get(name) or self._tenure.runtime.identities.get(name)
                self._successor = name, known or self._directory.read_child(name)
        return self._successor is not None

    def granted(self, record: Record, token: int | None) -> Record:
        return record.granted(self.name, self._identity, self._session.timeout_s, token)

    async def take_record(self) -> Record:
        """Returns the last known record only once, so that a failed write is followed by a read."""
        record, self.record = self.record, None
        return record or await self._directory.record()

    async def withdraw(self) -> None:
        """Gives up waiting. A grant that has arrived meanwhile is released, or it would look like a lost holder's."""
        # Only the first delete is conditional, because a busy lock's record can change during every round trip.
        for is_first in (True, False):
            with contextlib.suppress(exceptions.BadVersionError):
                record = await self._directory.record()
                if record.holder == self.name:
                    await self._directory.release(self.names, record.released(record.token, RELEASED, GAVE_UP))
                else:
                    await self._directory.delete(self.names, record if is_first else None)
                self.forget()
                return

    async def leave(self) -> None:
        """Deletes the znode, however long a connection takes. A lost holder's record stays, for the lock delay."""
        tenure, sleep = self._tenure, self._tenure.runtime.loop.sleep
        may_record, pause_s = not tenure.loss, RETRY_S
        while self.name or self._is_unsure:
            try:
                if self._session.is_closed:
                    return tenure.lose("the client was stopped before the release") if tenure.token else None
                await self.find()
                if self.name:
                    await self._delete(may_record)
            except exceptions.BadVersionError:
                pass
            except TRANSIENT:
                await sleep(RETRY_S)
            except Exception as error:  # noqa: BLE001 - a znode that stays blocks the lock
                if may_record:
                    may_record = False
                    continue
                log.warning("cannot delete a contender of %s: %r", self._target.path, error)
                if isinstance(error, exceptions.NoAuthError):
                    return None
                await sleep(pause_s := min(2 * pause_s, 10))

    async def _delete(self, may_record: bool) -> None:
        try:
            if not may_record:
                await self._directory.delete(self.names)
            elif self.token:
                await self._release()
            else:
                return await self.withdraw()
        except exceptions.NoNodeError:
            # Only the record can tell whether an earlier attempt, whose response was lost, has deleted the znode.
            if self._tenure.token and not await self._has_released():
                self._tenure.lose("the holder's znode is gone, and no release is recorded")
            self.forget(may_remain=bool(self._tenure.loss) or not self._tenure.token)
        else:
            self.forget()

    async def _release(self) -> None:
        record = await self.take_record()
        record = record if record.holder == self.name else self.granted(record, self.token)
        record = record.released(self.token, self._tenure.cause, self._tenure.reason)
        # A grant erases the cause, which the history needs. And a successor of an earlier release that is giving up
        # would look like a lost holder, and start a lock delay.
        if not (self._tenure.cause == RELEASED and not record.has_lock_delay and await self._hand_over(record)):
            await self._directory.release(self.names, record)

    async def _hand_over(self, record: Record) -> bool:
        """Releases the lock and grants it to the successor in one write. Returns false if there is no successor."""
        if not self._successor:
            return False
        (name, source), self._successor = self._successor, None
        try:
            if not (identity := await self._identify(source)):
                return False
            grant = record.granted(name, identity, self._session.timeout_s, None)
            grant = await self._directory.release(self.names, grant)
        except exceptions.NoNodeError, exceptions.NoAuthError, UnicodeDecodeError:
            return False
        if isinstance(source, Neighbour):
            source.grant = grant
        self._line.handed_over_at = now()
        return True

    async def _identify(self, source: Neighbour | str | Response) -> str:
        """Returns an empty string if the successor must write its own grant."""
        if not isinstance(source, Response):
            return source.identity if isinstance(source, Neighbour) else source
        identity = ((await source)[0] or b"").decode()
        # go-zookeeper's contenders have names like ours, but no data.
        if not identity or _layout.REQUEST.match(identity):
            return ""
        self._tenure.runtime.identities.add(identity)
        return identity

    async def _has_released(self) -> bool:
        try:
            return (await self._directory.record()).has_release(self.token)
        except exceptions.NoNodeError, exceptions.NoAuthError, IncompatiblePath:
            return False
