"""Closes the resumed session of a dead process, after recording in its locks that their holder was killed."""

import contextlib
from functools import partial

from kazoo import exceptions
from kazoo.client import KazooClient
from kazoo.protocol import serialization as wire

from . import _layout
from ._errors import IncompatiblePath, Unavailable
from ._layout import Record
from ._loop import now
from ._query import Query
from ._requests import Requests
from ._runtime import Runtime
from ._start import discard

# How long recording the cause may delay the release.
_REPORT_S = 1.0


class _GetEphemerals(wire.GetChildren):  # type: ignore[misc]
    type = 103

    def serialize(self) -> bytes:
        return bytes(wire.write_string(self.path))


def close(client: KazooClient, deadline: float) -> None:
    runtime = Runtime.of(client, "/")
    # Only the history depends on this.
    with contextlib.suppress(exceptions.KazooException):
        Query(runtime, "cannot record the cause", partial(_report, runtime.requests), _REPORT_S).get()
    if not discard(client).wait(max(0.0, deadline - now())):
        raise Unavailable("no server has responded in time")


async def _report(requests: Requests) -> None:
    for node in await requests.send(_GetEphemerals("/", None)):
        path, _, name = node.rpartition("/")
        if not (path and _layout.MARKED.match(name)):
            continue
        with contextlib.suppress(exceptions.NoAuthError):
            data, stat = await requests.read(wire.GetData, path)
            for recipe in (_layout.LOCK, _layout.ELECTION):
                with contextlib.suppress(IncompatiblePath):
                    record = Record.parse(path, recipe, data, stat.version, stat.mzxid)
                    if record.holder == name:
                        update = wire.SetData(path, record.killed().encode(), stat.version)
                        await requests.send(wire.Transaction([wire.CheckVersion(node, -1), update]))
