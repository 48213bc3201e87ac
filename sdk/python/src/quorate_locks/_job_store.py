"""Reads and writes a job's two znodes: the latest run in PATH, and the history in PATH/periods. Runs on the loop."""

import contextlib
from collections.abc import Callable
from typing import Any

from kazoo import exceptions
from kazoo.protocol import serialization as wire
from kazoo.protocol.paths import normpath
from kazoo.security import ACL, AUTH_IDS, OPEN_ACL_UNSAFE, Permissions

from . import _layout
from ._directory import outcome
from ._errors import IncompatiblePath
from ._requests import Response
from ._rules.history import History
from ._rules.latest import Latest
from ._rules.record import Record
from ._runtime import Runtime
from ._target import Target

# Another host has changed the record since it was read.
CONFLICTS = (exceptions.BadVersionError, exceptions.NodeExistsError, exceptions.NoNodeError)


class JobStore:
    """`lock` is the job's lock. The history is always read first, so the latest run is never older than it."""

    def __init__(self, lock: Target, runtime: Runtime) -> None:
        self._requests, self._acl = runtime.requests, lock.client.default_acl or OPEN_ACL_UNSAFE
        self.name = lock.path.rpartition("/")[0]
        self._path: str = normpath(lock.client.chroot.rstrip("/") + self.name)
        self._history_path = f"{self._path}/periods"
        self.record = Record()
        # The history's version, or None if it does not exist, and the record as it is stored.
        self._history_version: int | None = None
        self._stored = self._encode()

    def sync(self) -> Response:
        return self._requests.send(wire.Sync(self._path))

    async def load(self) -> None:
        history, latest = self._get(self._history_path), self._get(self._path)
        await self.load_history(history)
        await self.load_latest(latest)

    async def load_history(self, reading: Response | None = None) -> None:
        problem = f"{self.name}/periods is not a job's history that this release can read: upgrade the library"
        history, self._history_version = await _parse(reading or self._get(self._history_path), History.parse, problem)
        self.record = Record(history)

    async def load_latest(self, reading: Response | None = None) -> None:
        problem = (
            f"{self.name} belongs to another recipe, or holds data that is not a job's record: choose another path"
        )
        self.record.latest, version = await _parse(reading or self._get(self._path), Latest.parse, problem)
        self.record.version, self._stored = version or 0, self._encode()

    async def refuse_plain_lock(self) -> None:
        """A job does not exclude a lock on its own path, and its children would break go-zookeeper's."""
        with contextlib.suppress(exceptions.NoNodeError):
            names, _ = await self._requests.read(wire.GetChildren2, self._path)
            if name := next(filter(_layout.is_contender, names), None):
                raise IncompatiblePath(f"{self.name} is used by a lock (its child {name}): give the job another path")

    async def created_ms(self, node: str) -> int:
        """Returns the servers' time at the creation of a contender's znode."""
        return int((await self._get(f"{self._path}/lock/{node}"))[1].ctime)

    async def commit(self, holder: str = "") -> None:
        """Stores any change to `record`, if both znodes are unchanged and the lock's child `holder` exists.

        After an error, load the record again.
        """
        history, latest = encoded = self._encode()
        if encoded == self._stored:
            return
        version, is_latest_new = self.record.version, latest != self._stored[1]
        operations = [wire.CheckVersion(f"{self._path}/lock/{holder}", -1)] if holder else []
        if self._history_version is None:
            operations.append(wire.Create(self._history_path, history, await self._history_acl(), 0))
        else:
            operations.append(wire.SetData(self._history_path, history, self._history_version))
        operations.append(
            wire.SetData(self._path, latest, version) if is_latest_new else wire.CheckVersion(self._path, version)
        )
        *_, first, second = await outcome(self._requests.send(wire.Transaction(operations)))
        self._history_version = 0 if self._history_version is None else first.version
        self.record.version, self._stored = second.version if is_latest_new else version, encoded

    async def _history_acl(self) -> Any:
        """A job that an operator has protected stays protected.

        Without the ADMIN permission its digests are masked, and this client's own login takes their place, unless the
        client may be writing without one.
        """
        with contextlib.suppress(exceptions.NoAuthError):
            acl, _ = await self._requests.send(wire.GetACL(self._path))
            masked = [it for it in acl if it.id.scheme == "digest" and it.id.id.endswith(":x")]
            if not (masked and any(it.id.scheme in ("world", "ip") and it.perms & Permissions.WRITE for it in acl)):
                # ZooKeeper refuses a list with two equal entries for the login.
                return list(dict.fromkeys(ACL(it.perms, AUTH_IDS) if it in masked else it for it in acl))
        return self._acl

    def _get(self, path: str) -> Response:
        return self._requests.read(wire.GetData, path)

    def _encode(self) -> tuple[bytes, bytes]:
        history, latest = self.record.history, self.record.latest
        return history.encode() if history else b"", latest.encode() if latest else b""


async def _parse[T](reading: Response, parse: Callable[[bytes], T], problem: str) -> tuple[T | None, int | None]:
    """Returns a znode's content and version. Rejects what it cannot read, because that may record a period as done."""
    try:
        data, stat = await reading
    except exceptions.NoNodeError:
        return None, None
    try:
        return parse(data), stat.version
    except ValueError, TypeError, RecursionError:
        raise IncompatiblePath(problem) from None
