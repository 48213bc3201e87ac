"""Locks and leader election that stop their work before the lock can pass to another holder."""

from ._election import Election
from ._errors import IncompatiblePath, LockError, LockLost, NotAcquired, Stopped
from ._lock import AsyncLease, Hold, Lease, Lock

__all__ = [
    "AsyncLease",
    "Election",
    "Hold",
    "IncompatiblePath",
    "Lease",
    "Lock",
    "LockError",
    "LockLost",
    "NotAcquired",
    "Stopped",
]
