"""One attempt at a job: take its lock, record the start, run the work, and record the result before the release.

Both writes run on the client's loop. The second follows `Tenure.end`, so the work's threads and callbacks have ended,
and a slow write is not an overrun. It is repeated through any outage, even after the lease has ended: the servers
accept it only while the holder's znode exists, which proves that no other host has taken over.
"""

import contextlib
import math
from collections.abc import Awaitable, Callable, Iterator
from datetime import UTC, datetime

from kazoo import exceptions

from . import _nesting
from ._directory import Directory
from ._errors import LockLost, Unavailable
from ._hold import Hold
from ._job_record import JobRecord, JobStatus, State
from ._lease import AsyncLease, Lease
from ._loop import Latch, Signal, log, now, start_thread
from ._periods import Period, order
from ._requests import TRANSIENT
from ._session import RETRY_S
from ._target import Target
from ._tenure import FAILED, Tenure


class JobRun(Lease):
    """The lease of one attempt at a job's period."""

    def __init__(self, tenure: Tenure, status: JobStatus) -> None:
        super().__init__(tenure)
        self.period: str = status.period
        """The period's name, such as 2026-12-22. In `run`, it can be an earlier, unfinished period."""
        self.attempt: int = status.attempt
        """The number of this attempt at the period, from 1. Stopped attempts do not count."""


class AsyncJobRun(JobRun, AsyncLease):
    """The lease of a job's coroutine function. The stop signal also cancels its task."""


class Attempt:
    """`choose` returns the period to run, given the record. That waits until `retry_after_s` after a failure."""

    def __init__(
        self, target: Target, path: str, choose: Callable[[JobRecord], Period | None], retry_after_s: float = 0
    ) -> None:
        self._path, self._choose, self._retry_after_s = path, choose, retry_after_s
        self._tenure = tenure = Tenure(target)
        self._loop = tenure.runtime.loop
        # The work's thread waits for the first, and the release for the second.
        self._decided, self._has_settled = Latch(), Signal(self._loop)
        self._record: JobRecord | None = None
        self._version, self._began_at = 0, 0.0
        self._is_done = False
        self.has_started = False
        # Why the record could not be read or written.
        self.error: Exception | None = None

    @property
    def is_enclosed_stop(self) -> bool:
        """True if the stop signal came from a lock or term around the job."""
        return self._tenure.stopped_by is not None

    def run(self, work: Callable[[JobRun], object], timeout: float | None) -> bool:
        deadline = now() + (math.inf if timeout is None else timeout)
        with self._defer_loss(), Hold(self._tenure, timeout) as lease:
            with lease.on_stop(self._decided.open):
                self._start()
                self._decided.wait(None)
            if status := self._status(lease):
                result = work(JobRun(self._tenure, status))
                if isinstance(result, Awaitable):
                    self.error = TypeError("the work is asynchronous: use run_once_async or run_async")
                    raise self.error
        while self._awaits_record(deadline):
            self._tenure.left.wait(RETRY_S)
        return self._result()

    async def run_async(self, work: Callable[[AsyncJobRun], Awaitable[object]], timeout: float | None) -> bool:
        deadline = now() + (math.inf if timeout is None else timeout)
        with self._defer_loss():
            async with Hold(self._tenure, timeout) as lease:
                self._start()
                await self._decided.wait_async(None)
                if status := self._status(lease):
                    await work(AsyncJobRun(self._tenure, status))
        while self._awaits_record(deadline):
            await self._tenure.left.wait_async(RETRY_S)
        return self._result()

    def _start(self) -> None:
        self._tenure.runtime.start(self._begin())
        self._tenure.before_release = self._finish

    def _status(self, lease: Lease) -> JobStatus | None:
        lease.check()
        if self.error:
            raise self.error
        self.has_started = self._record is not None
        return self._record.last if self._record else None

    @contextlib.contextmanager
    def _defer_loss(self) -> Iterator[None]:
        """If the work has run to its end, the fenced write of its result shows whether the lock has outlasted it."""
        try:
            yield
        except LockLost:
            if not self.has_started or self._tenure.failure:
                raise

    def _awaits_record(self, deadline: float) -> bool:
        """Finished work waits for its record as the call would for the lock, because the program may exit next."""
        tenure = self._tenure
        is_pending = self.has_started and not (self._is_done or tenure.left.is_open)
        return (
            is_pending and now() < deadline and not (tenure.target.is_shut_down or _nesting.is_enclosing_endangered())
        )

    def _result(self) -> bool:
        if self.has_started and not self._is_done:
            if self._tenure.loss:
                raise self._tenure.stop_error()
            message = f"the work of {self._path} has succeeded, but is not recorded yet and may run again"
            raise self.error or Unavailable(f"{message}: no server is reachable; retrying in the background")
        return self.has_started

    @property
    def _is_over(self) -> bool:
        return self._tenure.is_signalled or self._tenure.has_ended

    async def _begin(self) -> None:
        tenure = self._tenure
        try:
            record = JobRecord.parse(self._path, await self._read())
            due = now() + record.retry_in_s(self._retry_after_s, datetime.now(UTC))
            while now() < due and not self._is_over:
                await self._loop.sleep(RETRY_S)
            if not self._is_over and (period := self._choose(record)):
                if (last := record.last) and last.state != "done" and order(last.period) != order(period.name):
                    message = "%s: abandoning the period %s after %d attempts, because a later one is due"
                    start_thread("log", log.error, message, self._path, last.period, last.attempt)
                record = record.begun(period, tenure.target.identity, tenure.token, datetime.now(UTC))
                self._began_at = now()
                await self._write(record)
                self._record = record
        except Exception as error:  # noqa: BLE001 - the caller raises it
            self._fail(error)
        finally:
            self._has_settled.set()
            self._decided.open()

    async def _finish(self) -> None:
        tenure, ended_at = self._tenure, now()
        await self._has_settled.wait()
        if self._record:
            state: State = "done" if not tenure.failure else "failed" if tenure.cause == FAILED else "stopped"
            try:
                await self._write(self._record.ended(state, tenure.failure, max(0.0, ended_at - self._began_at)))
                self._is_done = state == "done"
            except Exception as error:  # noqa: BLE001 - the lock must still be released
                self._fail(error)

    def _fail(self, error: Exception) -> None:
        if isinstance(error, exceptions.NoNodeError):
            self._tenure.lose("the holder's znode is gone")
        elif isinstance(error, exceptions.NoAuthError):
            advice = "log in with the READ and WRITE permissions on it"
            self.error = exceptions.NoAuthError(f"cannot record the job {self._path}: {advice}")
        else:
            self.error = error

    @property
    def _directory(self) -> Directory:
        return Directory(self._tenure.target, self._tenure.runtime)

    async def _read(self) -> bytes:
        """Waits for a connection. This client has seen the last release, and therefore the last holder's writes."""
        while not self._tenure.session.is_closed:
            try:
                data, stat = await self._directory.read_parent()
            except TRANSIENT:
                await self._loop.sleep(RETRY_S)
            else:
                self._version = stat.version
                return bytes(data or b"")
        raise exceptions.ConnectionClosedError(f"cannot record the job {self._path}: the client was stopped")

    async def _write(self, record: JobRecord) -> None:
        data = record.encode()
        while True:
            try:
                self._version = await self._directory.write_parent(self._tenure.node, data, self._version)
                return
            except (exceptions.BadVersionError, *TRANSIENT):
                await self._loop.sleep(RETRY_S)
            # Either the write was applied and its response lost, or the record was edited manually.
            if await self._read() == data:
                return
