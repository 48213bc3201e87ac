"""The lock, as a context manager for threads and for asyncio."""

import asyncio
import contextlib
import contextvars
import math
import threading
from collections.abc import Callable
from typing import Any, ParamSpec, TypeVar

from kazoo.client import KazooClient

from . import _layout
from ._contender import Contender
from ._errors import NotAcquired
from ._tenure import Latch, Target, Tenure

_P = ParamSpec("_P")
_T = TypeVar("_T")


class Lock:
    """A distributed lock on a started kazoo client. Threads and tasks can share it. It is not reentrant.

    `identity` names the holder in `quorate who`, and defaults to the host name and process ID. With `kazoo_names`,
    the lock excludes kazoo's own `Lock` instead of Curator's. With `exit_on_overrun`, the process exits with code 123
    if work is still running when its lease has ended.
    """

    def __init__(
        self,
        client: KazooClient,
        path: str,
        *,
        identity: str | None = None,
        kazoo_names: bool = False,
        exit_on_overrun: bool = False,
    ) -> None:
        self._target = Target(client, path, _layout.LOCK, identity, kazoo_names, exit_on_overrun)

    def hold(self, timeout: float | None = None) -> "Hold":
        """Holds the lock during a `with` or `async with` block.

        Entering raises `NotAcquired` after `timeout` seconds; 0 tries once. Leaving raises `LockLost` if the lock may
        have been lost before the block ended.
        """
        if timeout is not None and not timeout >= 0:
            raise ValueError(f"the timeout {timeout} is not valid: pass seconds, 0 to try once, or None")
        return Hold(Tenure(self._target), None if timeout == math.inf else timeout)


class Lease:
    """The work's view of its lock or leadership."""

    def __init__(self, tenure: Tenure) -> None:
        self._tenure = tenure

    @property
    def token(self) -> int:
        """The fencing token, which increases with every grant."""
        return self._tenure.token

    @property
    def stopping(self) -> threading.Event:
        """The stop signal. Use `stopping.wait(seconds)` in place of `time.sleep`."""
        self._tenure.check()
        return self._tenure.stopping

    def check(self) -> None:
        """Raises `Stopped` after the stop signal. Call it between the steps of the work."""
        if self.stopping.is_set():
            raise self._tenure.stop_error()


class AsyncLease(Lease):
    """The lease of an `async with` block. The stop signal also cancels the block's task."""

    def __init__(self, tenure: Tenure) -> None:
        super().__init__(tenure)
        self._threads: set[asyncio.Future[Any]] = set()

    async def to_thread(self, function: Callable[_P, _T], /, *args: _P.args, **kwargs: _P.kwargs) -> _T:
        """Like `asyncio.to_thread`, but the lock stays taken until `function` returns, even if this is cancelled."""

        def call() -> _T:
            self.check()
            return function(*args, **kwargs)

        thread = asyncio.get_running_loop().run_in_executor(None, contextvars.copy_context().run, call)
        self._threads.add(thread)
        thread.add_done_callback(self._threads.discard)
        return await asyncio.shield(thread)


class Hold:
    """One acquisition, for a single `with` or `async with` statement."""

    def __init__(self, tenure: Tenure, timeout: float | None) -> None:
        self._tenure, self._timeout = tenure, timeout
        self._is_used = self._is_in_block = self._has_cancelled = False

    def __enter__(self) -> Lease:
        tenure, contender = self._tenure, self._contender()
        try:
            contender.start()
            tenure.decided.wait(self._limit())
            return self._begin(Lease(tenure))
        except BaseException as error:
            tenure.left.wait(tenure.end(error))
            raise

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        wait_s = self._tenure.end(error)
        self._tenure.stopping.set()
        self._tenure.left.wait(wait_s)
        self._tenure.conclude(error)

    async def __aenter__(self) -> AsyncLease:
        tenure, contender = self._tenure, self._contender()
        loop, task = asyncio.get_running_loop(), asyncio.current_task()
        assert task is not None
        self._task, self._cancellations, self._lease = task, task.cancelling(), AsyncLease(tenure)

        def on_stop() -> None:
            with contextlib.suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(self._cancel)

        tenure.on_stop = on_stop
        try:
            contender.start()
            await _wait(tenure.decided, self._limit())
            return self._begin(self._lease)
        except BaseException as error:
            await _wait(tenure.left, tenure.end(error))
            raise

    async def __aexit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        tenure, outcome = self._tenure, error
        self._is_in_block = False
        # As in asyncio.timeout, a cancellation is ours only if no other is pending.
        is_ours = self._has_cancelled and self._task.uncancel() <= self._cancellations
        if is_ours and isinstance(error, asyncio.CancelledError):
            outcome = tenure.stop_error()
        tenure.stopping.set()
        while self._lease._threads:
            try:
                await asyncio.wait(self._lease._threads)
            except asyncio.CancelledError as cancelled:
                outcome = cancelled
        await _wait(tenure.left, tenure.end(outcome))
        tenure.conclude(outcome)
        if outcome is not None and outcome is not error:
            raise outcome from error

    def _contender(self) -> threading.Thread:
        if self._is_used:
            raise RuntimeError("cannot enter the result of hold() twice: call hold() again")
        self._is_used = True
        contender = Contender(self._tenure, is_try=self._timeout == 0)
        return threading.Thread(target=contender.run, name="quorate-contender", daemon=True)

    def _limit(self) -> float | None:
        """A try waits for no other contender, but it needs the servers' responses."""
        return self._tenure.session.timeout_s * 2 if self._timeout == 0 else self._timeout

    def _begin(self, lease: _T) -> _T:
        tenure = self._tenure
        if tenure.error:
            raise tenure.error
        is_granted = tenure.token != 0
        tenure.check()
        if tenure.is_signalled:
            raise tenure.stop_error()
        if not is_granted:
            raise NotAcquired(f"cannot acquire {tenure.target.path} within {self._limit():g} s: {tenure.obstacle}")
        self._is_in_block = True
        return lease

    def _cancel(self) -> None:
        if self._is_in_block:
            self._has_cancelled = self._task.cancel()


async def _wait(latch: Latch, timeout_s: float | None) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await asyncio.wrap_future(latch)
