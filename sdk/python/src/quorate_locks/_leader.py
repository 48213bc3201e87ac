"""Reads who leads an election, without campaigning."""

from dataclasses import dataclass

from kazoo import exceptions

from . import _layout
from ._directory import Directory
from ._errors import Deadlock
from ._loop import Latch, now
from ._requests import TRANSIENT
from ._runtime import Runtime
from ._session import RETRY_S
from ._target import Target


@dataclass(frozen=True)
class Leader:
    """An election's leader. `token` is None if the leader uses another library."""

    identity: str
    token: int | None


class Query:
    """Wait up to `limit_s` for `done`, and then call `result`."""

    def __init__(self, target: Target) -> None:
        self._target, self._runtime = target, Runtime.of(target.client, target.path)
        self._failure = f"cannot read the leader of {target.path}"
        if self._runtime.connection.is_own_thread:
            raise Deadlock(f"{self._failure}: a state listener blocks kazoo's connection: use another thread")
        self.done, self.limit_s = Latch(), self._runtime.session.timeout_s
        self._outcome: Leader | Exception | None = exceptions.ConnectionLoss(f"{self._failure}: no server is reachable")
        self._runtime.start(self._run())

    def result(self) -> Leader | None:
        outcome = self._outcome
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    async def _run(self) -> None:
        deadline = now() + self.limit_s
        while now() < deadline:
            if self._runtime.connection.is_closed:
                self._outcome = exceptions.ConnectionClosedError(f"{self._failure}: the client is not started")
                break
            try:
                self._outcome = await self._read(Directory(self._target, self._runtime))
            except TRANSIENT:
                await self._runtime.loop.sleep(RETRY_S)
                continue
            except Exception as error:  # noqa: BLE001 - the caller raises it
                self._outcome = None if isinstance(error, exceptions.NoNodeError) else error
            break
        self.done.open()

    async def _read(self, directory: Directory) -> Leader | None:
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
