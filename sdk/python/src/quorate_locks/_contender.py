"""One contender's requests, on a thread of its own: queue, take the lock, watch it, and release it.

Callers wait only for the tenure's events, so their time limits hold whatever the network does. kazoo silently starts
new sessions, so each write of the record is conditional on the contender's znode, and the lease is that of its owner.
"""

import threading
import time
import uuid
from typing import Any

from kazoo import exceptions

from . import _layout
from ._errors import IncompatiblePath, NotAcquired
from ._layout import Record
from ._session import RETRY_S
from ._tenure import UNCONFIRMED, Tenure, log

_TRANSIENT = (
    exceptions.ConnectionLoss,
    exceptions.SessionExpiredError,
    exceptions.SessionMovedError,
    exceptions.OperationTimeoutError,
    exceptions.NotReadOnlyCallError,
    getattr(exceptions, "ThrottledOpError", exceptions.ConnectionLoss),  # since kazoo 2.11
)
# Work that ends within this time needs no watch, and its release is the only write of the record.
_BRIEF_S = 0.01


class Contender:
    def __init__(self, tenure: Tenure, is_try: bool) -> None:
        self._tenure, self._is_try = tenure, is_try
        self._target, self._session = tenure.target, tenure.session
        self._client, self._path, self._wait = tenure.target.client, tenure.target.path, tenure.session.wait
        self._prefix = f"_c_{uuid.uuid4().hex}-{tenure.target.pattern}"
        self._name = ""
        self._stat: Any = None
        # A create was sent, and its outcome is unknown.
        self._is_unsure = False
        self._token = 0
        self._record: Record | None = None

    def run(self) -> None:
        tenure = self._tenure
        try:
            if self._acquire():
                tenure.token = self._token
                tenure.decided.open()
                self._hold()
        except Exception as error:  # noqa: BLE001 - the caller raises it
            if tenure.token:
                tenure.stop(UNCONFIRMED, f"cannot watch the lock: {error!r}")
            else:
                tenure.error = error
        tenure.decided.open()
        tenure.ended.wait()
        self._leave()
        tenure.left.open()

    @property
    def _node(self) -> str:
        return f"{self._path}/{self._name}"

    def _acquire(self) -> bool:
        while True:
            self._tenure.wake.clear()
            if self._tenure.ended.is_set():
                return False
            if self._session.is_closed:
                raise exceptions.ConnectionClosedError(f"cannot acquire {self._path}: the client is not started")
            try:
                if self._advance():
                    return True
            except exceptions.BadVersionError:
                pass
            except exceptions.NoNodeError:
                # The lock's znode or ours was deleted.
                self._name, self._target.is_checked = "", False
            except exceptions.NoAuthError:
                advice = "log in with the READ, WRITE, CREATE and DELETE permissions on it"
                raise exceptions.NoAuthError(f"cannot acquire {self._path}: {advice}") from None
            except _TRANSIENT:
                if self._is_try:
                    raise
                self._tenure.obstacle = "no server is reachable"
                time.sleep(RETRY_S)

    def _advance(self) -> bool:
        """Takes the next step towards the lock. Returns true once it is granted."""
        if not self._session.connected_id:
            raise exceptions.ConnectionLoss(f"cannot acquire {self._path}: no server is reachable")
        self._find()
        created = None
        if not self._name:
            if self._is_try or not self._target.is_checked:
                self._inspect()
            if not self._confirm(self._session.connected_id):
                return False
            self._is_unsure, self._stat, self._token = True, None, 0
            identity, flags = self._target.identity.encode(), {"ephemeral": True, "sequence": True}
            created = self._client.create_async(f"{self._path}/{self._prefix}", identity, include_data=True, **flags)
        listing, reading = self._client.get_children_async(self._path, include_data=True), self._get(self._path)
        if created:
            node, self._stat = self._wait(created)
            self._name, self._is_unsure = node.rpartition("/")[2], False
        (names, listed), record = self._wait(listing), self._parse(reading)
        self._stat = self._stat or self._wait(self._get(self._node))[1]
        owner = self._tenure.owner = self._stat.ephemeralOwner
        if self._name not in names or self._session.has_ended(owner):
            return self._withdraw()
        if not self._name.removeprefix(self._prefix).isdigit():
            raise IncompatiblePath(f"the sequence numbers of {self._path} have overflowed: delete it while it is idle")
        queue = _layout.queue(self._path, names, record)
        place = [child.name for child in queue].index(self._name)
        if self._wait_behind(queue[:place]):
            return False
        if not self._confirm(owner):
            # If even steady heartbeats are too slow, keeping the place would block all other contenders.
            return self._session.is_steady and self._withdraw()
        if record.holder == self._name:
            # The previous holder has written our grant, or the response to our own write was lost.
            self._token = record.token
        elif listed.pzxid == self._stat.czxid and listed.mzxid == record.mzxid and record.admits(self._stat.czxid):
            # No child has come or gone since ours, so no other grant can have a higher token.
            self._token = self._stat.czxid
        else:
            record = self._write(self._granted(record, None))
            self._token = record.mzxid
        self._record = record
        return self._confirm(owner)

    def _withdraw(self) -> bool:
        self._wait(self._client.delete_async(self._node))
        self._name = ""
        return False

    def _confirm(self, session: int) -> bool:
        self._tenure.obstacle = "the session is not confirmed yet"
        return self._session.confirm(session)

    def _find(self) -> None:
        """Looks for the znode of a create whose response was lost. The sync is answered after that create."""
        if self._is_unsure:
            self._wait(self._client.sync_async(self._path))
            try:
                names = self._wait(self._client.get_children_async(self._path))
            except exceptions.NoNodeError:
                names = []
            self._name = next((name for name in names if name.startswith(self._prefix)), "")
            self._is_unsure = False

    def _inspect(self, is_synced: bool = False) -> None:
        """Reads before it writes, so that a wrong path stays untouched and a try on a taken lock writes nothing."""
        listing, reading = self._client.get_children_async(self._path), self._get(self._path)
        try:
            queue = _layout.queue(self._path, self._wait(listing), self._parse(reading))
        except exceptions.NoNodeError:
            queue, mark = [], Record(self._target.recipe, {}).encode()
            try:
                self._wait(self._client.create_async(self._path, mark, makepath=True))
            except exceptions.NodeExistsError:
                return self._inspect()
        self._target.is_checked = True
        if self._is_try and any(child.is_known for child in queue):
            if is_synced:
                raise NotAcquired(f"cannot acquire {self._path}: another contender holds it")
            # This server may not have applied the last release yet.
            self._wait(self._client.sync_async(self._path))
            self._inspect(is_synced=True)

    def _wait_behind(self, ahead: list[_layout.Child]) -> bool:
        """Waits for a change of the nearest contender. Returns false if there is none."""
        for child in reversed(ahead):
            try:
                _, stat = self._wait(self._get(f"{self._path}/{child.name}", watch=True))
            except exceptions.NoNodeError:
                return True
            if child.is_known or stat.ephemeralOwner:
                self._tenure.obstacle = "another contender holds it"
                if self._is_try:
                    raise NotAcquired(f"cannot acquire {self._path}: {self._tenure.obstacle}")
                # A stopped client fires no watches.
                while not self._tenure.wake.wait(1) and not self._session.has_ended(self._tenure.owner):
                    pass
                return True
        return False

    def _hold(self) -> None:
        tenure = self._tenure
        if tenure.ended.wait(_BRIEF_S):
            return
        threading.Thread(target=tenure.supervise, name="quorate-lease", daemon=True).start()
        is_recorded = False
        while True:
            tenure.wake.clear()
            if tenure.ended.is_set() or tenure.loss:
                return
            try:
                data, _ = self._wait(self._get(self._node, watch=True))
                reason = _layout.revocation((data or b"").decode(errors="replace"))
                if self._target.recipe == _layout.ELECTION:
                    self._record = self._parse(self._get(self._path, watch=True))
                    reason = reason or _layout.revocation(self._record.request)
                if reason:
                    tenure.stop("requested", reason)
                is_recorded = is_recorded or self._record_grant()
                tenure.wake.wait()
            except exceptions.BadVersionError:
                pass
            except exceptions.NoNodeError:
                tenure.check()
                tenure.lose("the holder's znode was deleted")
            except _TRANSIENT:
                tenure.check()
                time.sleep(RETRY_S)

    def _record_grant(self) -> bool:
        try:
            record = self._take_record()
            self._record = record if record.holder == self._name else self._write(self._granted(record, self._token))
        except (exceptions.BadVersionError, exceptions.NoNodeError, *_TRANSIENT):
            raise
        except (exceptions.KazooException, IncompatiblePath) as error:
            log.warning("cannot record the holder of %s: %r", self._path, error)
        return True

    def _leave(self) -> None:
        """Deletes the znode, however long a connection takes. A lost holder's record stays, for the lock delay."""
        tenure = self._tenure
        may_record, pause_s = bool(self._token) and not tenure.loss, RETRY_S
        while self._name or self._is_unsure:
            try:
                if self._session.is_closed:
                    return tenure.lose("the client was stopped before the release") if tenure.token else None
                if not self._session.connected_id:
                    time.sleep(RETRY_S)
                    continue
                self._find()
                return self._delete(may_record) if self._name else None
            except exceptions.BadVersionError:
                pass
            except _TRANSIENT:
                time.sleep(RETRY_S)
            except Exception as error:  # noqa: BLE001 - a znode that stays blocks the lock
                if may_record:
                    may_record = False
                    continue
                log.warning("cannot delete a contender of %s: %r", self._path, error)
                if isinstance(error, exceptions.NoAuthError):
                    return None
                time.sleep(pause_s := min(2 * pause_s, 10))

    def _delete(self, may_record: bool) -> None:
        tenure = self._tenure
        try:
            if not may_record:
                self._wait(self._client.delete_async(self._node))
                return
            record = self._take_record()
            record = record if record.holder == self._name else self._granted(record, self._token)
            self._write(record.released(self._token, tenure.cause, tenure.reason), is_release=True)
        except exceptions.NoNodeError:
            # Only the record can tell whether an earlier attempt, whose response was lost, has deleted the znode.
            if tenure.token and not self._has_released():
                tenure.lose("the holder's znode is gone, and no release is recorded")

    def _has_released(self) -> bool:
        try:
            return self._parse(self._get(self._path)).has_release(self._token)
        except (exceptions.NoNodeError, exceptions.NoAuthError, IncompatiblePath):
            return False

    def _granted(self, record: Record, token: int | None) -> Record:
        return record.granted(self._name, self._target.identity, self._session.timeout_s, token)

    def _take_record(self) -> Record:
        """Returns the last known record only once, so that a failed write is followed by a read."""
        record, self._record = self._record, None
        return record or self._parse(self._get(self._path))

    def _write(self, record: Record, is_release: bool = False) -> Record:
        transaction = self._client.transaction()
        (transaction.delete if is_release else transaction.check)(self._node, -1)
        transaction.set_data(self._path, record.encode(), record.version)
        results = self._wait(transaction.commit_async())
        for result in results:
            if isinstance(result, Exception) and not isinstance(result, exceptions.RolledBackError):
                raise result
        return Record(record.recipe, record.fields, results[1].version, results[1].mzxid)

    def _get(self, path: str, watch: bool = False) -> Any:
        return self._client.get_async(path, self._session.watch(path, self._tenure.wake) if watch else None)

    def _parse(self, reading: Any) -> Record:
        data, stat = self._wait(reading)
        return Record.parse(self._path, self._target.recipe, data, stat.version, stat.mzxid)
