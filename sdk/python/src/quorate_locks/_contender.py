"""One acquisition, as a coroutine on the client's loop: queue, take the lock, watch it, and release it.

Callers wait only for the tenure's events, so their time limits hold whatever the network does. kazoo silently starts
new sessions, so each write of the record is conditional on the contender's znode, and the lease is that of its owner.
"""

import contextlib

from kazoo import exceptions

from . import _layout
from ._directory import Directory, is_ephemeral
from ._errors import IncompatiblePath, NotAcquired
from ._layout import Child
from ._loop import Signal, log, now
from ._place import Place
from ._requests import TRANSIENT, Response
from ._session import RETRY_S
from ._tenure import QUEUED, SILENT_S, TAKEN, UNCONFIRMED, Tenure

# Work that ends within this time needs no watch, and its release is the only write of the record.
_BRIEF_S = 0.01
# The minimum interval between a holder's lists of the other contenders.
_SURVEY_S = 1.0


async def contend(tenure: Tenure, is_try: bool) -> None:
    tenure.runtime.tenures[tenure] = None
    try:
        await _Contender(tenure, is_try).run()
    except Exception as error:  # noqa: BLE001 - the caller raises it
        tenure.error = error
        tenure.decided.open()
    finally:
        del tenure.runtime.tenures[tenure]
        tenure.left.open()


class _Contender:
    def __init__(self, tenure: Tenure, is_try: bool) -> None:
        self._tenure, self._is_try = tenure, is_try
        self._session, self._loop, self._path = tenure.session, tenure.runtime.loop, tenure.target.path
        self._directory = Directory(tenure.target, tenure.runtime)
        self._line, self._place = self._directory.line, Place(tenure, self._directory)
        # The lock's znode was found not to exist, or is expected not to.
        self._is_missing = False

    async def run(self) -> None:
        tenure = self._tenure
        self._line.join(tenure.wake)
        try:
            if await self._acquire():
                self._place.find_successor()
                tenure.node, tenure.token = self._place.name, self._place.token
                tenure.decided.open()
                self._line.leave(tenure.wake)
                await self._hold()
        except Exception as error:  # noqa: BLE001 - the caller raises it
            if tenure.token:
                tenure.stop(UNCONFIRMED, f"cannot watch the lock: {error!r}")
            else:
                tenure.error = error
                self._line.is_checked &= isinstance(error, NotAcquired)
        tenure.decided.open()
        while not tenure.has_ended:
            self._line.forget(self._place.name)
            tenure.wake.clear()
            await tenure.wake.wait()
        if tenure.before_release:
            await tenure.before_release()
        await self._place.leave()
        self._place.forget()
        self._line.leave(tenure.wake)

    async def _acquire(self) -> bool:
        tenure = self._tenure
        while True:
            tenure.wake.clear()
            if tenure.has_ended:
                return False
            if self._session.is_closed:
                reason = tenure.runtime.connection.why_closed
                raise exceptions.ConnectionClosedError(f"cannot acquire {self._path}: {reason}")
            try:
                if tenure.before_queue:
                    if await tenure.before_queue():
                        self._is_try = tenure.is_late = True
                    tenure.before_queue = None
                elif tenure.wake not in self._line.seated:
                    await self._wait_for_seat()
                elif await self._advance():
                    return True
            except exceptions.BadVersionError:
                pass
            except exceptions.NoNodeError:
                # The lock's znode or ours was deleted.
                self._place.forget(may_remain=True)
                self._line.is_checked = False
            except exceptions.NoAuthError:
                advice = "log in with the READ, WRITE, CREATE and DELETE permissions on it"
                raise exceptions.NoAuthError(f"cannot acquire {self._path}: {advice}") from None
            except TRANSIENT as error:
                tenure.obstacle = f"a request has failed with {type(error).__name__}"
                await self._loop.sleep(RETRY_S)

    async def _wait_for_seat(self) -> None:
        self._tenure.obstacle = QUEUED
        if self._line.blocked:
            self._refuse_if_late()
        await self._tenure.wake.wait(RETRY_S if self._tenure.is_late else None)

    def _refuse_if_late(self) -> None:
        self._tenure.obstacle = TAKEN
        if self._tenure.is_late:
            if self._tenure.runtime.silence_s >= SILENT_S:
                raise exceptions.ConnectionLoss
            raise NotAcquired(f"cannot acquire {self._path}: {TAKEN}")

    async def _advance(self) -> bool:
        """Takes the next step towards the lock. Returns true once it is granted."""
        if not self._session.connected_id:
            raise exceptions.ConnectionLoss
        await self._place.find()
        if self._place.name:
            return await self._examine(self._directory.children(), self._directory.read())
        # A short-lived path is expected to be missing, so only a try reads it first.
        self._is_missing |= self._tenure.target.is_container and not (self._is_try or self._line.is_checked)
        if (self._is_try or not self._line.is_checked) and not self._is_missing:
            await self._inspect()
        return await self._confirm(self._session.connected_id) and not self._tenure.has_ended and await self._join()

    async def _inspect(self, is_synced: bool = False) -> None:
        """Reads before it writes, so that a wrong path stays untouched and a try on a taken lock writes nothing."""
        directory = self._directory
        listing, reading = directory.children(), directory.read()
        try:
            queue = await directory.queue((await listing)[0], await directory.record(reading))
        except exceptions.NoNodeError:
            self._is_missing = True
            return
        self._line.is_checked = True
        if self._tenure.is_late and await directory.first(queue):
            if is_synced:
                self._refuse_if_late()
            # This server may not have applied the last release yet.
            await directory.sync()
            await self._inspect(is_synced=True)

    async def _join(self) -> bool:
        """Creates the znode and reads the lock in one round trip."""
        directory = self._directory
        parent = directory.create() if self._is_missing else None
        creation, listing = self._place.create(), directory.children()
        # Only the first contender needs the record.
        is_contended = self._line.blocked or now() - self._line.handed_over_at < _BRIEF_S
        reading = None if is_contended and not parent else directory.read()
        self._is_missing = False
        try:
            await self._place.created(creation)
        except exceptions.NoNodeError:
            self._is_missing = True
            try:
                if parent:
                    await parent
            except exceptions.NodeExistsError:
                pass
            except exceptions.NoNodeError:
                await directory.create_parents()
            return False
        self._line.is_checked = True
        return await self._examine(listing, reading, is_new=True)

    async def _examine(self, listing: Response, reading: Response | None, is_new: bool = False) -> bool:
        """Takes the lock if our znode is first, and otherwise waits for a change."""
        directory, place = self._directory, self._place
        names, listed = await listing
        record = await directory.record(reading) if reading else None
        place.owner = place.owner or (await directory.read_child(place.name))[1].ephemeralOwner
        owner = self._tenure.owner = place.owner
        if any(it not in names for it in place.names) or self._session.has_ended(owner):
            await place.withdraw()
            return False
        if not place.name.removeprefix(place.prefixes[0]).isdigit():
            raise IncompatiblePath(f"the sequence numbers of {self._path} have overflowed: delete it while it is idle")
        queue = await directory.queue(names, record)
        ahead = queue[: [child.name for child in queue].index(place.name)]
        if self._tenure.target.has_latch_key and not _layout.is_in_latch_order(ahead, place.name):
            await place.withdraw()
            return False
        if await self._wait_behind(ahead):
            return not self._tenure.has_ended and self._accept_grant()
        record = record or await directory.record()
        if not await self._confirm(owner):
            # If even steady heartbeats are too slow, keeping the place would block all other contenders.
            if self._session.is_steady:
                await place.withdraw()
            return False
        if record.holder == place.name:
            # The previous holder has written our grant, or the response to our own write was lost.
            place.token = record.token
        elif is_new and queue[-1].name == place.name and listed.mzxid == record.mzxid and record.admits(listed.pzxid):
            # The pzxid is our czxid, unless another child has just come or gone, and is valid even then: every earlier
            # holder had its token before its znode was deleted, and no later one has a znode yet.
            place.token = listed.pzxid
        else:
            # The previous holder has often queued again by now. A grant to it saves it this write.
            is_last = not place.find_successor() and queue[-1].name == place.name
            later = directory.children() if is_last and record.recipe == _layout.LOCK else None
            record = await directory.write(place.name, place.granted(record, None))
            if later:
                with contextlib.suppress(exceptions.KazooException, IncompatiblePath):
                    await self._note_list(later)
            place.token = record.mzxid
        place.record = record
        return await self._confirm(owner)

    def _accept_grant(self) -> bool:
        """Returns true if a predecessor of this client has granted us the lock, which takes no request."""
        own = self._line.neighbours.get(self._place.name)
        record, owner = own.grant if own else None, self._tenure.owner
        if not (record and self._place.find_successor()):
            # The next step reads the record, and a list that shows both our znodes and any successor.
            return False
        if record.holder != self._place.name or self._session.has_ended(owner) or not self._session.confirms(owner):
            return False
        self._place.token, self._place.record = record.token, record
        return True

    async def _confirm(self, session: int) -> bool:
        """Returns true if work may start in `session`. Otherwise, waits briefly for a heartbeat."""
        if self._session.confirms(session):
            return True
        self._tenure.obstacle = "the session is not confirmed yet"
        await self._tenure.runtime.beaten.wait(RETRY_S)
        return self._session.confirms(session)

    async def _wait_behind(self, ahead: list[Child]) -> bool:
        """Waits for a change of the nearest contender. Returns false if there is none."""
        wake = self._tenure.wake
        for child in reversed(ahead):
            if neighbour := self._line.neighbours.get(child.name):
                neighbour.followers.add(wake)
            else:
                try:
                    _, stat = await self._directory.read_child(child.name, wake)
                except exceptions.NoNodeError:
                    return True
                if not (child.is_known or is_ephemeral(stat)):
                    continue
            self._refuse_if_late()
            self._line.blocked.add(wake)
            try:
                # A stopped client fires no watches.
                while not await wake.wait(1) and not self._session.has_ended(self._tenure.owner):
                    pass
            finally:
                self._line.blocked.discard(wake)
            self._refuse_if_late()
            return True
        return False

    async def _note_list(self, listing: Response) -> None:
        names, _ = await listing
        await self._directory.queue(names)
        self._place.find_successor()

    async def _hold(self) -> None:
        tenure, place, directory = self._tenure, self._place, self._directory
        tenure.wake.clear()
        if not tenure.has_ended:
            await tenure.wake.wait(_BRIEF_S)
        is_recorded = False
        while not (tenure.has_ended or tenure.loss):
            tenure.wake.clear()
            try:
                # kazoo would take the lock if only the companion were deleted.
                reads = [directory.read_child(name, tenure.wake) for name in place.names]
                (data, _), *_ = [await it for it in reads]
                reason = _layout.revocation((data or b"").decode(errors="replace"))
                if tenure.target.recipe == _layout.ELECTION:
                    place.record = await directory.record(directory.read(tenure.wake))
                    reason = reason or _layout.revocation(place.record.request)
                if reason:
                    tenure.stop("requested", reason)
                if not (is_recorded or tenure.has_ended):
                    await self._record_grant()
                    is_recorded = True
                    self._loop.spawn(self._survey())
                await tenure.wake.wait()
            except exceptions.BadVersionError:
                pass
            except exceptions.NoNodeError:
                tenure.check()
                tenure.lose("the holder's znode was deleted")
            except TRANSIENT:
                tenure.check()
                await self._loop.sleep(RETRY_S)

    async def _record_grant(self) -> None:
        place = self._place
        try:
            record = await place.take_record()
            if record.holder != place.name:
                record = await self._directory.write(place.name, place.granted(record, place.token))
            place.record = record
        except (exceptions.BadVersionError, exceptions.NoNodeError, *TRANSIENT):
            raise
        except (exceptions.KazooException, IncompatiblePath) as error:
            log.warning("cannot record the holder of %s: %r", self._path, error)

    async def _survey(self) -> None:
        """Follows the children during the work, to warn of a contender that does not wait, and to find a successor."""
        changed = Signal(self._loop)
        changed.set()
        with contextlib.suppress(exceptions.KazooException, IncompatiblePath):
            while not self._tenure.has_ended:
                if not changed.is_set:
                    await changed.wait(_SURVEY_S)
                    continue
                changed.clear()
                try:
                    await self._note_list(self._directory.children(changed))
                except TRANSIENT:
                    changed.set()
                await self._loop.sleep(_SURVEY_S)
