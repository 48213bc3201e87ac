"""One turn at a job's lock: take it, decide, record the start, run the work, and record the result before the release.

Both writes run on the client's loop. The second follows `Tenure.end`, so the work's threads and callbacks have ended,
and a slow write is not an overrun. It is repeated through any outage, also by a new session, because it depends only on
the record and not on the lock.
"""

import contextlib
import math
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any

from kazoo import exceptions
from kazoo.protocol.serialization import Sync

from . import _nesting
from ._connection import Call
from ._errors import LockLost, Stopped, Unavailable
from ._hold import Hold, blocking_step
from ._job_session import job_client
from ._job_store import CONFLICTS, JobStore
from ._lease import AsyncLease, Lease
from ._loop import Latch, Signal, now
from ._plan import Plan
from ._requests import TRANSIENT
from ._rules.call import Run, Verdict
from ._rules.record import Outcome, Runner, clamp_ms
from ._runtime import Runtime
from ._session import RETRY_S
from ._target import Target
from ._tenure import FAILED, UNCONFIRMED, Tenure

# Even after a shutdown or its wait limit, a call waits this long for its result. That suffices for a new session.
_RECORD_S = 3.0


class JobRun(Lease):
    """The lease of one attempt at a job's period."""

    def __init__(self, tenure: Tenure, run: Run) -> None:
        super().__init__(tenure)
        self.period: str = run.period
        """The period's name, such as 2026-12-22. In `run`, and with `catch_up`, it can be an earlier period."""
        self.attempt: int = run.attempt
        """The number of this attempt at the period, from 1. Stopped attempts do not count."""


class AsyncJobRun(JobRun, AsyncLease):
    """The lease of a job's coroutine function. The stop signal also cancels its task."""

    async def to_thread[**P, T](self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Like a lease's `to_thread`, but a shutdown or revocation that arrives meanwhile does not cancel the task.

        The work can then finish and complete its period, as blocking work does. Call `check` between steps to stop.
        """
        with blocking_step():
            return await super().to_thread(function, *args, **kwargs)


class Attempt:
    """`wait` or `wait_async` carries it out, and leaves the outcome in the public fields."""

    def __init__(self, target: Target, plan: Plan, work: Callable[[Any], Any]) -> None:
        self._plan, self._work = plan, work
        self._tenure = tenure = Tenure(target, client=job_client(target.client) if plan.is_long else None)
        tenure.before_queue, tenure.explained_at = self._prepare, -math.inf
        self._loop, self._store = tenure.runtime.loop, JobStore(target, tenure.runtime)
        # The work's thread waits for the first, and the release for the second.
        self._decided, self._has_settled = Latch(), Signal(self._loop)
        # The attempt that may be recorded as begun, and when it began.
        self._run: Run | None = None
        self._created_ms, self._began_at, self._ended_at = 0, 0.0, 0.0
        self._is_done = self._has_crashed = False
        # The decision under the lock, once it is stored.
        self.verdict: Verdict | None = None
        # The call does not wait for the lock; the work was called.
        self.is_try = self.has_started = False
        self.raised: Exception | None = None
        # An error that another attempt would meet again.
        self.defect: Exception | None = None

    @property
    def is_enclosed_stop(self) -> bool:
        """True if the stop signal came from a lock or term around the job."""
        return self._tenure.stopped_by is not None

    @property
    def stop(self) -> Stopped | None:
        """The error for the stop signal, if that was sent."""
        return self._tenure.stop_error() if self._tenure.is_signalled else None

    @property
    def servers_ms(self) -> int:
        return clamp_ms(self._created_ms + int((now() - self._tenure.queued_at) * 1000))

    def wait(self) -> None:
        with self._catch():
            with self._defer_loss(), Hold(self._tenure, self._plan.left_s) as lease:
                with lease.on_stop(self._decided.open):
                    self._start()
                    self._decided.wait(None)
                if run := self._enter(lease):
                    with self._working():
                        result = self._work(JobRun(self._tenure, run))
                    if isinstance(result, Awaitable):
                        self.defect = TypeError("the work is asynchronous: use run_once_async or run_async")
                        raise self.defect
            while self._awaits_record():
                self._tenure.left.wait(RETRY_S)
            self._conclude()

    async def wait_async(self) -> None:
        with self._catch():
            with self._defer_loss():
                async with Hold(self._tenure, self._plan.left_s) as lease:
                    self._start()
                    await self._decided.wait_async(None)
                    if run := self._enter(lease):
                        with self._working():
                            await self._work(AsyncJobRun(self._tenure, run))
            while self._awaits_record():
                await self._tenure.left.wait_async(RETRY_S)
            self._conclude()

    def _start(self) -> None:
        self._tenure.runtime.start(self._begin())
        self._tenure.before_release = self._finish

    def _enter(self, lease: Lease) -> Run | None:
        """Returns the attempt to run, if there is one."""
        if self.verdict:
            self._plan.report(self.verdict)
        lease.check()
        if self.defect:
            raise self.defect
        self.has_started = self._run is not None
        return self._run

    @contextlib.contextmanager
    def _working(self) -> Iterator[None]:
        try:
            yield
        except SystemExit as error:
            self._has_crashed = bool(error.code)
            raise
        finally:
            self._ended_at = now()
            self._plan.extend(self._ended_at - self._began_at)

    @contextlib.contextmanager
    def _catch(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # noqa: BLE001 - the call raises or logs it
            self.raised = error

    @contextlib.contextmanager
    def _defer_loss(self) -> Iterator[None]:
        """If the work has run to its end, only the write of its result shows whether another host has taken over."""
        try:
            yield
        except LockLost:
            if not self.has_started or self._tenure.failure:
                raise

    def _awaits_record(self) -> bool:
        """Finished work waits for its record as the call would for the lock, because the program may exit next."""
        tenure = self._tenure
        if not self.has_started or self._is_done or tenure.left.is_open or _nesting.is_enclosing_endangered():
            return False
        return now() < self._ended_at + _RECORD_S or not (tenure.target.is_shut_down or self._plan.left_s == 0)

    def _conclude(self) -> None:
        if self.has_started and not self._is_done:
            if self._tenure.loss:
                raise self._tenure.stop_error()
            message = f"the work of {self._store.name} has succeeded, but is not recorded yet and may run again"
            raise self.defect or Unavailable(f"{message}: no server is reachable; retrying in the background")

    async def _prepare(self) -> bool:
        """Checks the path before the lock creates anything. Returns true if the call only tries the lock."""
        await self._store.load()
        await self._store.refuse_plain_lock()
        self.is_try = self._plan.may_leave(self._plan.decide(self._store.record))
        return self.is_try

    async def _begin(self) -> None:
        tenure = self._tenure
        try:
            give_up_at = now() + tenure.session.pace_s
            while not (self.verdict or tenure.is_signalled or tenure.has_ended):
                try:
                    await self._sync_first_client(give_up_at)
                    await self._decide()
                except (*CONFLICTS, *TRANSIENT):
                    await self._loop.sleep(RETRY_S)
        except Exception as error:  # noqa: BLE001 - the caller raises it
            self._fail(error)
        finally:
            self._has_settled.set()
            self._decided.open()

    async def _sync_first_client(self, give_up_at: float) -> None:
        """The work reads through the program's client, whose server may lag behind that of the lock's session."""
        tenure = self._tenure
        first, done = Runtime.of(tenure.target.client, self._store.name), Signal(self._loop)
        if first is tenure.runtime or self._run:
            return
        first.connection.send(call := Call(Sync("/"), partial(self._loop.post, done.set)))
        while not await done.wait(RETRY_S) and now() < give_up_at:
            first.connection.fail_if_dropped(call)
        if now() >= give_up_at:
            tenure.stop(UNCONFIRMED, "the client's first session cannot reach a server")
            raise exceptions.ConnectionLoss
        call.get()

    async def _decide(self) -> None:
        """This session has seen the last release, and therefore the last holder's writes."""
        tenure, store = self._tenure, self._store
        try:
            self._created_ms = await store.created_ms(tenure.node)
        except exceptions.NoNodeError:
            return tenure.lose("the holder's znode is gone")
        await store.load()
        verdict = self._plan.decide(store.record, self._runner())
        self._run, self._began_at = verdict.decision if isinstance(verdict.decision, Run) else None, now()
        try:
            await store.commit(tenure.node)
        except TRANSIENT:
            # If the write was applied, the next decision has no notices.
            self._plan.unreported += verdict.notices
            raise
        self.verdict = verdict

    async def _finish(self) -> None:
        tenure, store, ended_at = self._tenure, self._store, now()
        await self._has_settled.wait()
        if not (self._run and (outcome := self._outcome())):
            return
        runner, took_ms, is_stale = self._runner(), int((ended_at - self._began_at) * 1000), not self.verdict
        while not tenure.session.is_closed:
            try:
                if is_stale:
                    # The server of a new session may not have applied the start yet.
                    await store.sync()
                    await store.load()
                is_stale = True
                if not store.record.finish(self._run.period, runner, outcome, took_ms):
                    return tenure.lose("another attempt at the period has begun") if self.verdict else None
                await store.commit()
                self._is_done = outcome.state == "done"
                return
            except (*CONFLICTS, *TRANSIENT):
                await self._loop.sleep(RETRY_S)
            except Exception as error:  # noqa: BLE001 - the lock must still be released
                return self._fail(error)

    def _outcome(self) -> Outcome | None:
        """Returns None after a crash, or a stop for the loss of a lock. The next holder then counts a lost attempt."""
        tenure, outer = self._tenure, self._tenure.stopped_by
        if not tenure.failure:
            return Outcome("done")
        if self._has_crashed and not tenure.is_signalled:
            return None
        if tenure.cause == FAILED:
            # Rust's parser rejects a lone surrogate, as in the name of a file that is not UTF-8.
            return Outcome("failed", tenure.failure.encode(errors="backslashreplace").decode())
        is_lost = tenure.cause == UNCONFIRMED or (outer and (outer.is_endangered or outer.cause == UNCONFIRMED))
        return None if is_lost else Outcome("stopped")

    def _runner(self) -> Runner:
        return Runner(self._tenure.target.identity, self._tenure.token, self.servers_ms)

    def _fail(self, error: Exception) -> None:
        if isinstance(error, exceptions.NoAuthError):
            advice = "log in with the READ, WRITE and CREATE permissions on it, and READ and WRITE on its child periods"
            error = exceptions.NoAuthError(f"cannot record the job {self._store.name}: {advice}")
        self.defect = error
