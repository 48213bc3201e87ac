"""A few requests that a thread or task waits for. They are repeated after a lost connection, up to a time limit."""

from collections.abc import Awaitable, Callable

from kazoo import exceptions

from . import _nesting
from ._errors import Deadlock, Unavailable
from ._loop import Latch, now
from ._requests import TRANSIENT
from ._runtime import Runtime
from ._session import RETRY_S


class Query[T]:
    """Runs `action` on the client's loop. `failure` begins the error messages. The default limit is one session."""

    def __init__(
        self, runtime: Runtime, failure: str, action: Callable[[], Awaitable[T]], limit_s: float | None = None
    ) -> None:
        if runtime.connection.is_own_thread:
            raise Deadlock(f"{failure}: a state listener blocks kazoo's connection: use another thread")
        self._runtime, self._failure, self._action = runtime, failure, action
        self._done, self._limit_s = Latch(), limit_s or runtime.session.timeout_s
        self._outcome: T | Exception = Unavailable(f"{failure}: no server is reachable")
        runtime.start(self._run())

    def get(self) -> T:
        self.wait()
        return self.result()

    async def get_async(self) -> T:
        await self.wait_async()
        return self.result()

    def wait(self) -> None:
        """Gives up early if a lock around the caller is running out, because no stop signal reaches this wait."""
        deadline = now() + self._limit_s
        while not self._done.wait(max(0.0, min(RETRY_S, deadline - now()))):
            if now() >= deadline or _nesting.is_enclosing_endangered():
                break

    async def wait_async(self) -> None:
        await self._done.wait_async(self._limit_s)

    def result(self) -> T:
        outcome = self._outcome
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    async def _run(self) -> None:
        deadline = now() + self._limit_s
        while now() < deadline:
            if (connection := self._runtime.connection).is_closed:
                self._outcome = exceptions.ConnectionClosedError(f"{self._failure}: {connection.why_closed}")
                break
            try:
                self._outcome = await self._action()
            except TRANSIENT:
                await self._runtime.loop.sleep(RETRY_S)
                continue
            except Exception as error:  # noqa: BLE001 - the caller raises it
                self._outcome = error
            break
        self._done.open()
