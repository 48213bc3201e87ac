"""Locks and leader election that stop their work before the lock can pass to another holder."""

from ._callback import StopCallback
from ._election import Election
from ._errors import Deadlock, IncompatiblePath, LockError, LockLost, NotAcquired, Stopped, Unavailable, UnusableClient
from ._hold import Hold
from ._leader import Leader
from ._lease import AsyncLease, Lease
from ._lock import Lock

__all__ = [
    "AsyncLease",
    "Deadlock",
    "Election",
    "Hold",
    "IncompatiblePath",
    "Leader",
    "Lease",
    "Lock",
    "LockError",
    "LockLost",
    "NotAcquired",
    "StopCallback",
    "Stopped",
    "Unavailable",
    "UnusableClient",
]
