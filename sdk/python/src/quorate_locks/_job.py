"""A job that runs once per period on one of several hosts. Its znode holds the record, and its child is the lock."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterator
from datetime import timedelta

from kazoo import exceptions
from kazoo.client import KazooClient

from . import _layout, _nesting
from ._attempt import AsyncJobRun, Attempt, JobRun
from ._directory import Directory
from ._errors import IncompatiblePath, Stopped, Unavailable
from ._job_record import JobRecord, JobStatus
from ._loop import log, now
from ._periods import Interval, Period, Schedule, order
from ._query import Query
from ._runtime import Runtime
from ._session import RETRY_S
from ._target import Target, check_path

# How often an idle loop checks the record and the wall clock, which may have been adjusted.
_IDLE_S = 60.0
# A read without the lock only saves work. After this time, the lock takes over the wait for a server.
_PEEK_S = 1.0


class _Once:
    """The decisions of one call of `run_once`. The time of the call names the period."""

    def __init__(self, path: str, period: str | Interval, offset: Interval) -> None:
        if isinstance(period, str) and (not period or offset):
            raise ValueError(f"the period {period!r} is not valid: use a name such as 2026-12-22, without an offset")
        self._path, self._at, self._called_at = path, time.time(), now()
        self._period = Period(period) if isinstance(period, str) else Schedule.of(period, offset)

    @property
    def timeout_s(self) -> float | None:
        if isinstance(self._period, Period):
            return None
        return max(0.0, self._called_at + self._period.length_s - now())

    def choose(self, record: JobRecord) -> Period | None:
        it = self._period
        period = it if isinstance(it, Period) else it.period(self._at, self._path, record.zone)
        if not record.covers(period):
            return period
        if isinstance(it, Schedule) and (last := record.last):
            # Skewed clocks explain the next period, but not a later one.
            following = it.period(time.time() + it.length_s, self._path, record.zone)
            if order(last.period) > order(following.name):
                raise IncompatiblePath(
                    f"cannot run {self._path}: {last.identity} has begun the future period {last.period}: "
                    "check the clocks and whether the interval has changed, "
                    f"and reset the job with `quorate set {self._path} ''`"
                )
        return None


class _Repeat:
    """The decisions of one call of `run`."""

    def __init__(self, path: str, interval: Interval, offset: Interval) -> None:
        self._path, self._schedule = path, Schedule.of(interval, offset)
        # Set while nothing is due.
        self.idle_until = 0.0

    def choose(self, record: JobRecord) -> Period | None:
        due = self._schedule.period(time.time(), self._path, record.zone)
        chosen = record.next(due)
        self.idle_until = 0.0 if chosen else now() + min(due.left_s, _IDLE_S)
        return chosen

    def is_due(self, record: JobRecord) -> bool:
        last, due = record.last, self._schedule.period(time.time(), self._path, record.zone)
        if last and order(due.name) < order(last.period):
            message = "%s: %s has run the future period %s: check the clocks and whether the interval has changed"
            log.warning(message, self._path, last.identity, last.period)
        return self.choose(record) is not None


class PeriodicJob:
    """Work that runs once per period, on one host. Other languages and `quorate lock --every` can share the job.

    A period is done when its work returns without having seen the stop signal. After a crash or failure, the whole
    work runs again. `retry_after` is the delay of `run` after a failure. The other options are those of `Lock`.
    """

    def __init__(
        self,
        client: KazooClient,
        path: str,
        *,
        retry_after: timedelta | float = 30,
        identity: str | None = None,
        exit_on_overrun: bool = True,
        leave_silent_server: bool = True,
    ) -> None:
        check_path(path)
        self._path = path
        self._retry_after_s = retry_after.total_seconds() if isinstance(retry_after, timedelta) else retry_after
        if not self._retry_after_s >= 0:
            raise ValueError(f"retry_after={retry_after} is not valid: pass a timedelta or seconds, at least 0")
        self._target = Target(
            client, f"{path}/lock", _layout.LOCK, None, identity, exit_on_overrun, leave_silent_server
        )

    def run_once(self, period: str | Interval, work: Callable[[JobRun], object], *, offset: Interval = 0) -> bool:
        """Runs `work`, unless the period is done or a later one has begun. Returns true if this call has run it.

        `period` is a name, or an interval (a `timedelta`, or seconds) for its current period. The call waits for a
        running attempt, and through an outage. With an interval, it waits at most that long, as `Lock.hold` does.
        An exception of the work is recorded and then raised. A record that is more than one interval in the future
        raises `IncompatiblePath`.
        """
        plan = _Once(self._path, period, offset)
        with contextlib.suppress(Unavailable):
            if not plan.choose(self._read(_PEEK_S).get()):
                return False
        while True:
            with self._unless_displaced(attempt := Attempt(self._target, self._path, plan.choose)):
                return attempt.run(work, plan.timeout_s)

    async def run_once_async(
        self, period: str | Interval, work: Callable[[AsyncJobRun], Awaitable[object]], *, offset: Interval = 0
    ) -> bool:
        """Like `run_once`, for a coroutine function. The stop signal cancels it."""
        plan = _Once(self._path, period, offset)
        with contextlib.suppress(Unavailable):
            if not plan.choose(await self._read(_PEEK_S).get_async()):
                return False
        while True:
            with self._unless_displaced(attempt := Attempt(self._target, self._path, plan.choose)):
                return await attempt.run_async(work, plan.timeout_s)

    def run(self, interval: Interval, work: Callable[[JobRun], object], *, offset: Interval = 0) -> None:
        """Makes sure that `work` runs for each period, here or on another host, until `shutdown`.

        An exception of the work is recorded and logged, and the period is retried after `retry_after`. After ten
        attempts, a later period replaces it. Of several missed periods, only the latest runs. Inside a lock or a term,
        the stop signal of that block raises `Stopped`.
        """
        plan = _Repeat(self._path, interval, offset)
        while not self._target.is_shut_down:
            _nesting.check_enclosing()
            if (idle_s := plan.idle_until - now()) > 0:
                time.sleep(min(idle_s, RETRY_S))
                continue
            with contextlib.suppress(Unavailable):
                if not plan.is_due(self._read(_PEEK_S).get()):
                    continue
            with self._log_failure(attempt := Attempt(self._target, self._path, plan.choose, self._retry_after_s)):
                attempt.run(work, None)

    async def run_async(
        self, interval: Interval, work: Callable[[AsyncJobRun], Awaitable[object]], *, offset: Interval = 0
    ) -> None:
        """Like `run`, for a coroutine function. The stop signal cancels it."""
        plan = _Repeat(self._path, interval, offset)
        while not self._target.is_shut_down:
            if (idle_s := plan.idle_until - now()) > 0:
                await asyncio.sleep(min(idle_s, RETRY_S))
                continue
            with contextlib.suppress(Unavailable):
                if not plan.is_due(await self._read(_PEEK_S).get_async()):
                    continue
            with self._log_failure(attempt := Attempt(self._target, self._path, plan.choose, self._retry_after_s)):
                await attempt.run_async(work, None)

    def status(self) -> JobStatus | None:
        """Returns the latest run, or None if the job has never run. Raises `Unavailable` after one session timeout."""
        return self._read(is_synced=True).get().last

    async def status_async(self) -> JobStatus | None:
        """Like `status`, without blocking the event loop."""
        return (await self._read(is_synced=True).get_async()).last

    def shutdown(self) -> None:
        """Signals the work to stop, makes `run` return, and `run_once` raise `Stopped`. Safe in a signal handler."""
        self._target.is_shut_down = True

    def _read(self, limit_s: float | None = None, is_synced: bool = False) -> Query[JobRecord]:
        runtime = Runtime.of(self._target.client, self._path)

        async def read() -> JobRecord:
            directory, data = Directory(self._target, runtime), None
            with contextlib.suppress(exceptions.NoNodeError):
                if is_synced:
                    await directory.sync()
                data, _ = await directory.read_parent()
            return JobRecord.parse(self._path, data)

        return Query(runtime, f"cannot read the job {self._path}", read, limit_s)

    @contextlib.contextmanager
    def _unless_displaced(self, attempt: Attempt) -> Iterator[None]:
        """Ignores a lock that was lost before the work started."""
        try:
            yield
        except Stopped:
            if attempt.has_started or attempt.is_enclosed_stop or self._target.is_shut_down:
                raise

    @contextlib.contextmanager
    def _log_failure(self, attempt: Attempt) -> Iterator[None]:
        """Raises only the errors that another attempt would meet again."""
        try:
            yield
        except Exception as error:
            is_stop = isinstance(error, Stopped)
            if is_stop and self._target.is_shut_down:
                return
            if attempt.error or attempt.is_enclosed_stop or not (is_stop or attempt.has_started):
                raise
            log.warning("an attempt at %s has failed: %r", self._path, error, exc_info=not is_stop)
