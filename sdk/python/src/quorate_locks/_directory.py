"""The requests on a lock's znode and its children, and the checks of what they return. Runs on the client's loop."""

import contextlib
from typing import Any

from kazoo import exceptions
from kazoo.protocol import serialization as wire
from kazoo.protocol.paths import normpath
from kazoo.security import OPEN_ACL_UNSAFE

from . import _layout
from ._errors import UnusableClient
from ._layout import Child, Record
from ._loop import Signal, log
from ._requests import Response
from ._runtime import Runtime
from ._target import Target

_PERSISTENT, _EPHEMERAL_SEQUENTIAL, _CONTAINER = 0, 3, 4
_CONTAINER_OWNER = -(2**63)


class _CreateContainer(wire.Create2):  # type: ignore[misc]
    type = 19


async def outcome(transaction: Response) -> Any:
    """Returns a transaction's results, or raises the error that made it fail."""
    results = await transaction
    for result in results:
        if isinstance(result, Exception) and not isinstance(result, exceptions.RolledBackError):
            raise result
    return results


def is_ephemeral(stat: Any) -> bool:
    return stat is not None and stat.ephemeralOwner not in (0, _CONTAINER_OWNER)


class Directory:
    def __init__(self, target: Target, runtime: Runtime) -> None:
        self._target, self._requests = target, runtime.requests
        self._chroot: str = target.client.chroot.rstrip("/")
        self._path: str = normpath(self._chroot + target.path)
        self._acl = target.client.default_acl or OPEN_ACL_UNSAFE
        self.line = runtime.lines.get(target.path, target.recipe)

    def sync(self) -> Response:
        return self._requests.send(wire.Sync(self._path))

    def children(self, wake: Signal | None = None) -> Response:
        return self._requests.read(wire.GetChildren2, self._path, wake)

    def read(self, wake: Signal | None = None) -> Response:
        return self._requests.read(wire.GetData, self._path, wake)

    def read_child(self, name: str, wake: Signal | None = None) -> Response:
        return self._requests.read(wire.GetData, f"{self._path}/{name}", wake)

    def create_children(self, prefixes: list[str], identity: str) -> Response:
        """Sends one transaction. Pass its response to `outcome`."""
        data, mode = identity.encode(), _EPHEMERAL_SEQUENTIAL
        return self._transact([wire.Create(f"{self._path}/{it}", data, self._acl, mode) for it in prefixes])

    def create(self) -> Response:
        kind, mode = (_CreateContainer, _CONTAINER) if self._target.is_container else (wire.Create, _PERSISTENT)
        return self._requests.send(kind(self._path, Record(self._target.recipe, {}).encode(), self._acl, mode))

    async def create_parents(self, path: str = "") -> None:
        """Like kazoo, creates the chroot but nothing above it."""
        if path and path == self._chroot:
            raise UnusableClient(f"cannot create {self._target.path}: the chroot {path} does not exist: create it")
        parent = (path or self._path).rpartition("/")[0]
        request = wire.Create(parent, b"", self._acl, _PERSISTENT)
        with contextlib.suppress(exceptions.NodeExistsError):
            try:
                await self._requests.send(request)
            except exceptions.NoNodeError:
                await self.create_parents(parent)
                await self._requests.send(request)

    async def record(self, reading: Response | None = None) -> Record:
        data, stat = await (reading or self.read())
        return Record.parse(self._path, self._target.recipe, data, stat.version, stat.mzxid)

    async def queue(self, names: list[str], record: Record | None = None) -> list[Child]:
        """Returns the contenders in order. Omit `record` only if the path is known to have one."""
        line, target = self.line, self._target
        hashes = {name for name in names if _layout.is_hash(name)}
        reads = [(name, self._stat(name)) for name in hashes - line.nested]
        for name, read in reads:
            with contextlib.suppress(exceptions.NoAuthError):
                if is_ephemeral(await read):
                    hashes.remove(name)
        line.nested = hashes
        record = record or Record(target.recipe, {"recipe": target.recipe})
        line.queue = queue = _layout.queue(target.path, [name for name in names if name not in hashes], record)
        if target.naming and not line.has_warned and (other := _layout.mismatch(queue, target.naming)):
            line.has_warned = True
            message = "%s can have two holders: the contender %s may not wait for naming=%r; omit that option"
            log.warning(message, target.path, other, target.naming)
        return queue

    async def first(self, queue: list[Child]) -> Child | None:
        for child in queue:
            if child.is_known or is_ephemeral(await self._stat(child.name)):
                return child
        return None

    async def write(self, name: str, record: Record) -> Record:
        """Replaces the record, if it is unchanged and the child `name` exists."""
        return await self._replace([self._check(name)], record, [])

    async def release(self, names: list[str], record: Record) -> Record:
        """Deletes children and replaces the record, if that is unchanged and any holder that it names exists."""
        checks = [self._check(record.holder)] if record.holder else []
        return await self._replace(self._deletions(names), record, checks)

    async def delete(self, names: list[str], unchanged: Record | None = None) -> None:
        """Deletes all of these children, or none."""
        checks = [wire.CheckVersion(self._path, unchanged.version)] if unchanged else []
        await outcome(self._transact(self._deletions(names) + checks))

    def _stat(self, name: str) -> Response:
        return self._requests.read(wire.Exists, f"{self._path}/{name}")

    def _check(self, name: str) -> object:
        return wire.CheckVersion(f"{self._path}/{name}", -1)

    def _deletions(self, names: list[str]) -> list[object]:
        return [wire.Delete(f"{self._path}/{name}", -1) for name in names]

    async def _replace(self, before: list[object], record: Record, after: list[object]) -> Record:
        update = wire.SetData(self._path, record.encode(), record.version)
        stat = (await outcome(self._transact([*before, update, *after])))[len(before)]
        return Record(record.recipe, record.fields, stat.version, stat.mzxid)

    def _transact(self, operations: list[object]) -> Response:
        return self._requests.send(wire.Transaction(operations))
