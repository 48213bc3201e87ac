"""The library's errors. A rejection by the server, or a closed client, raises kazoo's own exception."""

from kazoo.exceptions import ConnectionLoss


class LockError(Exception):
    """The base class of this library's errors."""


class NotAcquired(LockError):
    """Another holder kept the lock for the whole wait limit, so the work did not start."""


class Unavailable(LockError, ConnectionLoss):  # type: ignore[misc]
    """The ensemble did not respond in time, so the state of the lock or job is unknown."""


class InvalidSettings(LockError):
    """`connect` cannot use a variable, file or option, or a certificate or login was rejected."""


class TicketInUse(LockError):
    """The ticket file belongs to a process that is running or paused."""


class IncompatiblePath(LockError):
    """The path belongs to another recipe, or holds data that a lock would overwrite, or a job's zone is unknown."""


class UnknownPeriod(LockError):
    """The job's record cannot tell whether the period is done, so the work did not start."""


class ClockSkew(LockError):
    """By the servers' time, the period has not begun or is over, so the work did not start."""


class Stopped(LockError):
    """The work has seen its stop signal, so it may have ended early."""


class LockLost(Stopped):
    """The lock may have passed to another holder before the work ended."""


class Deadlock(LockError):
    """The call would wait for its own caller for ever."""


class UnusableClient(LockError):
    """The client was inherited through a fork, has an unsupported handler, or has a chroot that does not exist."""
