"""The course of a job's call, for threads and asyncio alike: it yields steps, and the caller waits for each."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Generator, Iterator
from typing import Any, NamedTuple

from kazoo import exceptions

from . import _nesting
from ._attempt import Attempt
from ._errors import NotAcquired, Stopped, Unavailable
from ._hold import resume_cancellation
from ._job_store import JobStore
from ._loop import log, now
from ._plan import Plan
from ._query import Query
from ._rules.call import Done, NeedsLock, Refuse, Run, Verdict, Wait
from ._runtime import Runtime
from ._session import RETRY_S
from ._target import Target

# How often a waiting call checks the record and the wall clock, which may have been adjusted.
_IDLE_MS = 60_000
# A read without the lock only saves work. After this time, the lock takes over the wait for a server.
_PEEK_S = 1.0


class _Nap(NamedTuple):
    """A short sleep, which obeys the stop signal of a lock or term around the call."""

    seconds: float

    def wait(self) -> None:
        _nesting.check_enclosing()
        time.sleep(self.seconds)

    async def wait_async(self) -> None:
        await asyncio.sleep(self.seconds)


type _Steps[T] = Generator[_Nap | Query[Verdict] | Attempt, None, T]


class JobSteps:
    def __init__(self, lock: Target, plan: Plan, work: Callable[[Any], object]) -> None:
        self._lock, self._plan, self._work = lock, plan, work
        self._path = lock.path.rpartition("/")[0]
        self._has_run = self._has_logged_clock = False
        # The first error. A generator could not raise all of them, such as the work's `StopIteration`.
        self._error: Exception | None = None
        # A stop signal that finished work has not seen. No further attempt follows it.
        self._stop: Stopped | None = None

    def run(self) -> bool:
        with self._ending():
            for step in self._steps():
                step.wait()
        return self._result()

    async def run_async(self) -> bool:
        with self._ending():
            for step in self._steps():
                await step.wait_async()
                await resume_cancellation()
        return self._result()

    @contextlib.contextmanager
    def _ending(self) -> Iterator[None]:
        has_succeeded = False
        try:
            yield
            has_succeeded = self._error is None
        except Exception as error:  # noqa: BLE001 - `_result` raises it
            self._note(error)
        finally:
            self._plan.end(has_succeeded)

    def _note(self, error: Exception) -> None:
        if self._error:
            log.warning("a further attempt at %s has failed: %r", self._path, error, exc_info=error)
        self._error = self._error or error

    def _result(self) -> bool:
        if self._error:
            raise self._error
        return self._has_run

    def _steps(self) -> _Steps[None]:
        return self._repeat() if self._plan.call.is_loop else self._once()

    def _once(self) -> _Steps[None]:
        plan = self._plan
        while True:
            verdict, attempt = yield from self._turn()
            if attempt and (error := attempt.raised):
                if attempt.is_try and isinstance(error, NotAcquired) and not attempt.has_started:
                    return
                if self._is_displaced(attempt) and plan.left_s != 0:
                    continue
                self._note(error)
                if not attempt.has_started or attempt.stop or attempt.defect:
                    return
            assert verdict
            match verdict.decision:
                case Done():
                    return
                case Run(period):
                    self._has_run = True
                    if not plan.call.catch_up:
                        return
                    assert attempt
                    self._stop = attempt.stop
                    if attempt.raised:
                        plan.call.failed.append(period)
                case Wait(ms, "early"):
                    yield from self._sleep(ms)
                case Wait(ms) if attempt and (attempt.is_try or plan.left_s is None or ms / 1000 <= plan.left_s):
                    self._log_clock(verdict, attempt)
                    if attempt.is_try:
                        return
                    yield from self._sleep(ms)
                case _:
                    raise plan.error(verdict, attempt.servers_ms if attempt else 0)

    def _repeat(self) -> _Steps[None]:
        while not self._lock.is_shut_down:
            yield _Nap(0)
            verdict, attempt = yield from self._turn()
            if attempt and (error := attempt.raised):
                is_stop = isinstance(error, Stopped)
                if is_stop and self._lock.is_shut_down:
                    return
                # Only the errors that another attempt would meet again end the loop.
                if attempt.defect or attempt.is_enclosed_stop or not (is_stop or attempt.has_started):
                    return self._note(error)
                log.warning("an attempt at %s has failed: %r", self._path, error, exc_info=None if is_stop else error)
                continue
            assert verdict
            match verdict.decision:
                case Done():
                    yield from self._sleep(verdict.left_ms)
                case Wait(ms):
                    self._log_clock(verdict, attempt)
                    yield from self._sleep(ms)
                case Refuse(why):
                    refusal = self._plan.error(verdict, attempt.servers_ms if attempt else 0)
                    if why == "unknownZone":
                        raise refusal
                    log.error("%s", refusal)
                    yield from self._sleep(verdict.left_ms)

    def _turn(self) -> _Steps[tuple[Verdict | None, Attempt | None]]:
        """Decides without the lock if it can. The verdict is None only if the attempt has raised an error."""
        runtime = Runtime.of(self._lock.client, self._path)
        store = JobStore(self._lock, runtime)
        yield (query := Query(runtime, f"cannot read the job {self._path}", lambda: self._peek(store), _PEEK_S))
        with contextlib.suppress(Unavailable):
            if (verdict := query.result()).decision != NeedsLock():
                self._plan.report(verdict)
                return verdict, None
        if self._stop:
            raise self._stop
        yield (attempt := Attempt(self._lock, self._plan, self._work))
        return attempt.verdict, attempt

    async def _peek(self, store: JobStore) -> Verdict:
        await store.load_history()
        if store.record.history and (verdict := self._plan.decide(store.record)).decision == Done():
            return verdict
        await store.load_latest()
        verdict = self._plan.decide(store.record)
        try:
            # This stores an old host's finished run, so that the next call takes one read.
            await store.commit()
        except exceptions.KazooException:
            verdict.notices.clear()
        return verdict

    def _is_displaced(self, attempt: Attempt) -> bool:
        """Returns true if the lock was lost or revoked before the work started."""
        is_final = attempt.has_started or attempt.is_enclosed_stop or self._lock.is_shut_down
        return isinstance(attempt.raised, Stopped) and not is_final

    def _sleep(self, ms: int) -> _Steps[None]:
        """A shutdown ends the sleep, and with it the call."""
        until = now() + min(ms, _IDLE_MS) / 1000
        while (left_s := until - now()) > 0:
            if self._lock.is_shut_down:
                if self._plan.call.is_loop:
                    return
                raise Stopped(f"stopped the wait for {self._path}: the process is shutting down")
            yield _Nap(min(left_s, RETRY_S))

    def _log_clock(self, verdict: Verdict, attempt: Attempt | None) -> None:
        is_clock = isinstance(verdict.decision, Wait) and verdict.decision.why == "clock"
        if is_clock and attempt and not self._has_logged_clock:
            self._has_logged_clock = True
            log.warning("%s", self._plan.error(verdict, attempt.servers_ms))
