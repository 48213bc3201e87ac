"""A job that runs once per period on one of several hosts. Its znode holds the record, and its child is the lock."""

from collections.abc import Awaitable, Callable
from datetime import timedelta

from kazoo.client import KazooClient

from . import _layout
from ._attempt import AsyncJobRun, JobRun
from ._job_steps import JobSteps
from ._job_store import JobStore
from ._plan import Interval, Offset, Plan, new_call
from ._query import Query
from ._rules.latest import JobStatus
from ._rules.zone import LAST_SECOND
from ._runtime import Runtime
from ._target import Target, check_path


class PeriodicJob:
    """Work that runs once per period, on one host. Other languages and `quorate lock --every` can share the job.

    A period is done when its work returns without having seen the stop signal. After a crash or failure, the whole
    work runs again. With `catch_up`, a call first runs the earlier periods that are unfinished or missed, so the work
    must use `run.period`. `zone`, such as "Europe/Helsinki", is the time zone of days and months; by default, a job
    keeps that of the process that created it. `retry_after` is the delay of `run` after a failure. The other options
    are those of `Lock`.
    """

    def __init__(
        self,
        client: KazooClient,
        path: str,
        *,
        catch_up: bool = False,
        zone: str | None = None,
        retry_after: timedelta | float = 30,
        identity: str | None = None,
        exit_on_overrun: bool = True,
        leave_silent_server: bool = True,
    ) -> None:
        check_path(path)
        if zone is not None and not (isinstance(zone, str) and zone):
            raise ValueError(f"the zone {zone!r} is not valid: pass a name such as 'Europe/Helsinki'")
        retry_after_s = retry_after.total_seconds() if isinstance(retry_after, timedelta) else retry_after
        if not retry_after_s >= 0:
            raise ValueError(f"retry_after={retry_after} is not valid: pass a timedelta or seconds, at least 0")
        self._path, self._catch_up, self._zone = path, catch_up, zone
        self._retry_after_ms = int(min(retry_after_s, LAST_SECOND) * 1000)
        self._target = Target(
            client, f"{path}/lock", _layout.LOCK, None, identity, exit_on_overrun, leave_silent_server
        )

    def run_once(self, period: str | Interval, work: Callable[[JobRun], object], *, offset: Offset = 0) -> bool:
        """Runs `work`, unless the period is done. Returns true if this call has run it, or has caught up on another.

        `period` is a name, or an interval (a `timedelta`, seconds or `Months`) for its current period. The call waits
        for a running attempt, and through an outage. With an interval, it waits at most that long, as `Lock.hold` does,
        and returns false instead of waiting if this process's earlier calls show that another will come in the period.
        An exception of the work is recorded and then raised. Raises `UnknownPeriod` if the record cannot tell whether
        the period is done, and `ClockSkew` if the servers' time contradicts it.
        """
        return self._steps(period, offset, work).run()

    async def run_once_async(
        self, period: str | Interval, work: Callable[[AsyncJobRun], Awaitable[object]], *, offset: Offset = 0
    ) -> bool:
        """Like `run_once`, for a coroutine function. The stop signal cancels it."""
        return await self._steps(period, offset, work).run_async()

    def run(self, interval: Interval, work: Callable[[JobRun], object], *, offset: Offset = 0) -> None:
        """Makes sure that `work` runs for each period, here or on another host, until `shutdown`.

        An exception of the work is recorded and logged, and the period is retried after `retry_after`. After ten
        attempts, a later period goes first. Missed periods are logged, and run only with `catch_up`. Inside a lock or a
        term, the stop signal of that block raises `Stopped`.
        """
        self._steps(interval, offset, work, is_loop=True).run()

    async def run_async(
        self, interval: Interval, work: Callable[[AsyncJobRun], Awaitable[object]], *, offset: Offset = 0
    ) -> None:
        """Like `run`, for a coroutine function. The stop signal cancels it."""
        await self._steps(interval, offset, work, is_loop=True).run_async()

    def status(self) -> JobStatus | None:
        """Returns the latest run, or None if the job has never run. Raises `Unavailable` after one session timeout."""
        return self._status().get()

    async def status_async(self) -> JobStatus | None:
        """Like `status`, without blocking the event loop."""
        return await self._status().get_async()

    def shutdown(self) -> None:
        """Signals the work to stop, makes `run` return, and `run_once` raise `Stopped`. Safe in a signal handler."""
        self._target.is_shut_down = True

    def _steps(
        self, period: str | Interval, offset: Offset, work: Callable[..., object], is_loop: bool = False
    ) -> JobSteps:
        call = new_call(period, offset, self._zone, self._catch_up)
        if is_loop:
            if not call.every:
                raise ValueError(f"the interval {period!r} is not valid: only run_once accepts a period's name")
            call.is_loop, call.retry_after_ms = True, self._retry_after_ms
        return JobSteps(self._target, Plan(self._target, call), work)

    def _status(self) -> Query[JobStatus | None]:
        runtime = Runtime.of(self._target.client, self._path)

        async def read() -> JobStatus | None:
            store = JobStore(self._target, runtime)
            await store.sync()
            await store.load_latest()
            return store.record.latest.status() if store.record.latest else None

        return Query(runtime, f"cannot read the job {self._path}", read)
