"""The caller's side of one acquisition: its time limit, its block, and the cancellation of an asyncio task."""

import asyncio
import contextlib
import math
import sys
from collections.abc import Iterator
from typing import Any
from weakref import WeakKeyDictionary

from . import _nesting
from ._contender import contend
from ._errors import Deadlock, NotAcquired, Unavailable
from ._lease import AsyncLease, Lease
from ._loop import now
from ._tenure import QUEUED, SILENT_S, TAKEN, Tenure

# The `async with` blocks that each task is in, from the outermost.
_nests: WeakKeyDictionary[asyncio.Task[Any], list[Hold]] = WeakKeyDictionary()
# The tasks that are awaiting a job's blocking step.
_blocking: set[asyncio.Task[Any] | None] = set()


class Hold:
    """One acquisition, for a single `with` or `async with` statement."""

    def __init__(self, tenure: Tenure, timeout: float | None) -> None:
        self._tenure, self._timeout = tenure, timeout
        # The task was cancelled inside this block, by any lock; this block has to undo that cancellation.
        self._is_told = self._has_cancelled = False
        self._is_used = False

    def __enter__(self) -> Lease:
        tenure = self._prepare(None)
        try:
            for wait_s in self._acquire():
                if tenure.decided.wait(wait_s):
                    break
            self._begin()
            return Lease(tenure)
        except BaseException as error:
            tenure.left.wait(tenure.end(error))
            raise

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        tenure = self._tenure
        try:
            for done in tenure.remove_callbacks():
                done.wait(None)
        finally:
            wait_s = tenure.end(error)
        tenure.left.wait(wait_s)
        tenure.conclude(error)

    async def __aenter__(self) -> AsyncLease:
        loop, task = asyncio.get_running_loop(), asyncio.current_task()
        tenure = self._prepare(loop)
        assert task is not None
        self._task, self._cancellations = task, task.cancelling()

        def on_stop() -> None:
            with contextlib.suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(self._cancel)

        tenure.on_stop = on_stop
        self._nest = _nests.setdefault(task, [])
        try:
            for wait_s in self._acquire():
                if await tenure.decided.wait_async(wait_s):
                    break
            self._begin()
            self._nest.append(self)
            return AsyncLease(tenure)
        except BaseException as error:
            await tenure.left.wait_async(tenure.end(error))
            raise

    async def __aexit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        tenure, outcome = self._tenure, error
        self._nest.remove(self)
        # A block that has swallowed our cancellation has seen the signal too.
        tenure.stopping.was_seen |= self._has_cancelled
        if self._has_cancelled and self._uncancel(isinstance(error, asyncio.CancelledError)):
            outcome = tenure.stop_error()
        outcome = await self._join(outcome)
        try:
            with _shield(outcome):
                await tenure.left.wait_async(tenure.end(outcome))
        except asyncio.CancelledError as cancelled:
            outcome = cancelled
        tenure.conclude(outcome)
        if outcome is not None and outcome is not error:
            raise outcome from error

    async def _join(self, outcome: BaseException | None) -> BaseException | None:
        """Waits for the block's threads and running callbacks, even if the task is cancelled."""
        tenure, threads = self._tenure, self._tenure.threads
        while threads or tenure.callbacks:
            if threads and outcome:
                tenure.signal()
            try:
                with _shield(outcome):
                    if threads:
                        done, _ = await asyncio.wait(threads, return_when=asyncio.FIRST_EXCEPTION)
                        outcome = outcome or next(filter(None, (thread.exception() for thread in done)), None)
                    else:
                        for returned in tenure.remove_callbacks():
                            await returned.wait_async(None)
            except asyncio.CancelledError as cancelled:
                outcome = cancelled
        return outcome

    def _prepare(self, loop: asyncio.AbstractEventLoop | None) -> Tenure:
        """Raises the errors that need no request."""
        if self._is_used:
            raise RuntimeError("cannot enter the result of hold() twice: call hold() again")
        self._is_used = True
        tenure, failure = self._tenure, f"cannot acquire {self._tenure.target.path}"
        tenure.event_loop = loop
        _nesting.nest(tenure)
        tenure.check()
        if tenure.is_signalled:
            raise tenure.stop_error()
        if tenure.runtime.connection.is_own_thread:
            kind = Deadlock if self._timeout is None else NotAcquired
            raise kind(f"{failure}: a state listener blocks kazoo's connection: use another thread")
        if self._timeout is None and (reason := _nesting.deadlock(tenure)):
            raise Deadlock(f"{failure}: {reason}")
        return tenure

    def _acquire(self) -> Iterator[float | None]:
        """Starts the contender, and yields the times to wait for its decision until the caller has to give up."""
        tenure, runtime, started_at = self._tenure, self._tenure.runtime, now()
        tenure.is_late = is_try = self._timeout == 0
        if self._timeout is None:
            tenure.explained_at = -math.inf
        runtime.start(contend(tenure, is_try))
        if not is_try:
            yield self._timeout
            tenure.is_late = True
            runtime.loop.post(tenure.wake.set)
        # The attempt may finish, so that one failed server never refuses a free lock.
        while (left_s := started_at + tenure.session.timeout_s - now()) > 0:
            yield left_s

    def _begin(self) -> None:
        tenure = self._tenure
        is_granted = tenure.token != 0
        tenure.check()
        if tenure.is_signalled:
            raise tenure.stop_error()
        if tenure.error:
            raise tenure.error
        if not is_granted:
            obstacle = tenure.obstacle if tenure.runtime.silence_s < SILENT_S else "no server is reachable"
            kind = NotAcquired if obstacle in (TAKEN, QUEUED) else Unavailable
            raise kind(f"cannot acquire {tenure.target.path} in time: {obstacle}")
        tenure.has_begun = True
        _nesting.enter(tenure, sys._getframe(1))

    def _cancel(self) -> None:
        """Nested locks cancel their task only once, because a second cancellation would abort its clean-up."""
        tenure = self._tenure
        if self not in self._nest or self._is_told:
            return
        # This also waits for the thread that is sending the signal.
        tenure.check()
        if self._task in _blocking and not tenure.is_losing:
            # No cancellation carries the signal to the inner blocks.
            for inner in self._nest[self._nest.index(self) + 1 :]:
                inner._tenure.followed.append(tenure)
                inner._tenure.check()
        else:
            self._has_cancelled = self._task.cancel()
            for hold in self._nest:
                hold._is_told = True

    def _uncancel(self, is_unwinding: bool) -> bool:
        """Returns true if our cancellation ends at this block. It continues if an enclosing lock is stopping too."""
        for hold in self._nest:
            if hold._has_cancelled:
                continue
            hold._tenure.check()
            if hold._tenure.stopping.is_sent and is_unwinding:
                hold._has_cancelled = True
                return False
            hold._is_told = False
            if hold._tenure.is_signalled:
                self._task.get_loop().call_soon(hold._cancel)
        # As in asyncio.timeout, the cancellation is ours only if no other is pending.
        return self._task.uncancel() <= self._cancellations and is_unwinding


@contextlib.contextmanager
def blocking_step() -> Iterator[None]:
    """An orderly stop during this block does not cancel the task, not even later, which would abort its clean-up."""
    _blocking.add(task := asyncio.current_task())
    try:
        yield
    finally:
        _blocking.discard(task)


async def resume_cancellation() -> None:
    """Raises the cancellation that a job's blocking step has kept from the blocks around the job."""
    task = asyncio.current_task()
    assert task is not None
    nest = _nests.get(task, [])
    spared = [it for it in nest if it._tenure.is_signalled and not it._is_told]
    # The work of an enclosing job may still finish.
    if spared and not any(it._tenure.before_release for it in nest):
        spared[-1]._cancel()
        await asyncio.sleep(0)


def _shield(outcome: BaseException | None) -> contextlib.AbstractContextManager[object]:
    """AnyIO repeats a cancellation on every turn of the event loop, unless the task is in a shielded scope."""
    anyio = sys.modules.get("anyio") if isinstance(outcome, asyncio.CancelledError) else None
    return anyio.CancelScope(shield=True) if anyio else contextlib.nullcontext()
