"""Locks, jobs and leader election that stop their work before the lock can pass to another holder."""

from ._attempt import AsyncJobRun, JobRun
from ._callback import StopCallback
from ._connect import connect
from ._election import Election
from ._errors import (
    Deadlock,
    IncompatiblePath,
    InvalidSettings,
    LockError,
    LockLost,
    NotAcquired,
    Stopped,
    TicketInUse,
    Unavailable,
    UnusableClient,
)
from ._hold import Hold
from ._job import PeriodicJob
from ._job_record import JobStatus
from ._leader import Leader
from ._lease import AsyncLease, Lease
from ._lock import Lock

__all__ = [
    "AsyncJobRun",
    "AsyncLease",
    "Deadlock",
    "Election",
    "Hold",
    "IncompatiblePath",
    "InvalidSettings",
    "JobRun",
    "JobStatus",
    "Leader",
    "Lease",
    "Lock",
    "LockError",
    "LockLost",
    "NotAcquired",
    "PeriodicJob",
    "StopCallback",
    "Stopped",
    "TicketInUse",
    "Unavailable",
    "UnusableClient",
    "connect",
]
