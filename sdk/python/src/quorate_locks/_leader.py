"""Reads who leads an election, without campaigning."""

import contextlib
from dataclasses import dataclass

from kazoo import exceptions

from . import _layout
from ._directory import Directory
from ._query import Query
from ._runtime import Runtime
from ._target import Target


@dataclass(frozen=True)
class Leader:
    """An election's leader. `token` is None if the leader uses another library."""

    identity: str
    token: int | None


def query(target: Target) -> Query[Leader | None]:
    runtime = Runtime.of(target.client, target.path)
    return Query(runtime, f"cannot read the leader of {target.path}", lambda: _read(Directory(target, runtime)))


async def _read(directory: Directory) -> Leader | None:
    with contextlib.suppress(exceptions.NoNodeError):
        await directory.sync()
        reading, listing = directory.read(), directory.children()
        record, (names, _) = await directory.record(reading), await listing
        if record.holder in names:
            return Leader(record.identity, record.token)
        if first := await directory.first(await directory.queue(names, record)):
            data, _ = await directory.read_child(first.name)
            # A Quorate candidate leads only once it is recorded. go-zookeeper's have names like ours, but no data.
            if not (data and _layout.MARKED.match(first.name)):
                return Leader((data or b"").decode(errors="replace"), None)
    return None
