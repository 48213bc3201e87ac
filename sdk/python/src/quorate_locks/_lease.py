"""The work's view of its lock: the token, the stop signal, and the threads that the release waits for."""

import asyncio
import contextvars
import functools
import inspect
import threading
from collections.abc import Callable
from typing import Any

from . import _nesting
from ._callback import StopCallback
from ._tenure import Tenure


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
        """The stop signal. Use `stopping.wait(seconds)` in place of `time.sleep`.

        Once `wait` or `is_set` has returned true, a lock's block raises `Stopped` at its end.
        """
        self._tenure.check()
        return self._tenure.stopping

    def check(self) -> None:
        """Raises `Stopped` after the stop signal. Call it between the steps of the work."""
        if self.stopping.is_set():
            raise self._tenure.stop_error()

    def on_stop(self, callback: Callable[[], object]) -> StopCallback:
        """Calls `callback` once, on a new thread, at the stop signal, or now if that has been sent.

        Use it to abort a blocking call. The callback is removed at the end of the lock's block, or of a `with` block on
        the result. Both wait for a running callback. Once it has been called, a lock's block raises `Stopped`.
        """
        if not callable(callback) or inspect.iscoroutinefunction(callback):
            raise TypeError(f"{callback!r} is not a valid stop callback: pass a synchronous function")
        self._tenure.check()
        return self._tenure.add_callback(callback)


class AsyncLease(Lease):
    """The lease of an `async with` block. The stop signal also cancels the block's task."""

    async def to_thread[**P, T](self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Like `asyncio.to_thread`, but the lock stays taken until `function` returns, even if this is cancelled.

        If the block ends first, it waits for `function` and raises its exception. A block that raises also signals it.
        """
        if self._tenure.has_ended:
            raise self._tenure.stop_error()
        call = _nesting.joined(self._tenure, functools.partial(function, *args, **kwargs))
        thread = asyncio.get_running_loop().run_in_executor(None, contextvars.copy_context().run, call)
        self._tenure.threads.add(thread)
        thread.add_done_callback(self._forget)
        # asyncio.shield would log the exception of a thread whose caller was cancelled.
        await asyncio.wait([thread])
        return thread.result()

    def _forget(self, thread: asyncio.Future[Any]) -> None:
        self._tenure.threads.discard(thread)
        if not thread.cancelled():
            thread.exception()  # asyncio would log an exception that a cancelled caller has not retrieved.
