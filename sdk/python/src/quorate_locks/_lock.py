"""The lock, as a context manager for threads and for asyncio."""

import asyncio
import contextlib
import contextvars
import functools
import math
import threading
from collections.abc import Callable
from typing import Any, ParamSpec, TypeVar
from weakref import WeakKeyDictionary

from kazoo.client import KazooClient

from . import _layout
from ._contender import Contender
from ._errors import NotAcquired
from ._tenure import Latch, Target, Tenure

_P = ParamSpec("_P")
_T = TypeVar("_T")
# The `async with` blocks that each task is in, from the outermost.
_nests: WeakKeyDictionary[asyncio.Task[Any], list["Hold"]] = WeakKeyDictionary()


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
        """Like `asyncio.to_thread`, but the lock stays taken until `function` returns, even if this is cancelled.

        If the block ends first, it waits for `function` and raises its exception. A block that raises also signals it.
        """
        if self._tenure.ended.is_set():
            raise self._tenure.stop_error()
        call = functools.partial(function, *args, **kwargs)
        thread = asyncio.get_running_loop().run_in_executor(None, contextvars.copy_context().run, call)
        self._threads.add(thread)
        thread.add_done_callback(self._forget)
        return await asyncio.shield(thread)

    def _forget(self, thread: asyncio.Future[Any]) -> None:
        self._threads.discard(thread)
        if not thread.cancelled():
            thread.exception()  # asyncio would log an exception that a cancelled caller has not retrieved.


class Hold:
    """One acquisition, for a single `with` or `async with` statement."""

    def __init__(self, tenure: Tenure, timeout: float | None) -> None:
        self._tenure, self._timeout = tenure, timeout
        # The task was cancelled inside this block, by any lock; this block has to undo that cancellation.
        self._is_told = self._has_cancelled = False
        self._is_used = False

    def __enter__(self) -> Lease:
        tenure, contender = self._tenure, self._contender()
        try:
            contender.start()
            tenure.decided.wait(self._limit())
            self._begin()
            return Lease(tenure)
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
        self._nest = _nests.setdefault(task, [])
        try:
            contender.start()
            await _wait(tenure.decided, self._limit())
            self._begin()
            self._nest.append(self)
            return self._lease
        except BaseException as error:
            await _wait(tenure.left, tenure.end(error))
            raise

    async def __aexit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        tenure, outcome = self._tenure, error
        self._nest.remove(self)
        if self._has_cancelled and self._uncancel(isinstance(error, asyncio.CancelledError)):
            outcome = tenure.stop_error()
        while self._lease._threads:
            if outcome:
                tenure.stopping.set()
            try:
                done, _ = await asyncio.wait(self._lease._threads, return_when=asyncio.FIRST_EXCEPTION)
                outcome = outcome or next(filter(None, (thread.exception() for thread in done)), None)
            except asyncio.CancelledError as cancelled:
                outcome = cancelled
        tenure.stopping.set()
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

    def _begin(self) -> None:
        tenure = self._tenure
        if tenure.error:
            raise tenure.error
        is_granted = tenure.token != 0
        tenure.check()
        if tenure.is_signalled:
            raise tenure.stop_error()
        if not is_granted:
            raise NotAcquired(f"cannot acquire {tenure.target.path} within {self._limit():g} s: {tenure.obstacle}")

    def _cancel(self) -> None:
        """Nested locks cancel their task only once, because a second cancellation would abort its clean-up."""
        if self in self._nest and not self._is_told:
            self._has_cancelled = self._task.cancel()
            for hold in self._nest:
                hold._is_told = True

    def _uncancel(self, is_unwinding: bool) -> bool:
        """Returns true if our cancellation ends at this block. It continues if an enclosing lock is stopping too."""
        for hold in self._nest:
            if hold._has_cancelled:
                continue
            if hold._lease.stopping.is_set() and is_unwinding:
                hold._has_cancelled = True
                return False
            hold._is_told = False
            if hold._tenure.is_signalled:
                self._task.get_loop().call_soon(hold._cancel)
        # As in asyncio.timeout, the cancellation is ours only if no other is pending.
        return self._task.uncancel() <= self._cancellations and is_unwinding


async def _wait(latch: Latch, timeout_s: float | None) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await asyncio.wrap_future(latch)
