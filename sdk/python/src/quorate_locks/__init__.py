"""Locks, jobs and leader election that stop their work before the lock can pass to another holder."""

from ._attempt import AsyncJobRun, JobRun
from ._callback import StopCallback
from ._connect import connect
from ._election import Election
from ._errors import (
    ClockSkew,
    Deadlock,
    IncompatiblePath,
    InvalidSettings,
    LockError,
    LockLost,
    NotAcquired,
    Stopped,
    TicketInUse,
    Unavailable,
    UnknownPeriod,
    UnusableClient,
)
from ._hold import Hold
from ._job import PeriodicJob
from ._leader import Leader
from ._lease import AsyncLease, Lease
from ._lock import Lock
from ._plan import Months
from ._rules.latest import JobStatus

__all__ = [
    "AsyncJobRun",
    "AsyncLease",
    "ClockSkew",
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
    "Months",
    "NotAcquired",
    "PeriodicJob",
    "StopCallback",
    "Stopped",
    "TicketInUse",
    "Unavailable",
    "UnknownPeriod",
    "UnusableClient",
    "connect",
]
