"""The input and the results of `decide`. Times are Unix milliseconds."""

from dataclasses import dataclass, field
from typing import Literal

from .history import Notice
from .schedule import Schedule


@dataclass
class Call:
    """What a program asks for."""

    # When the call was made. A loop passes the present.
    at_ms: int
    # After this many attempts, an earlier period no longer precedes the call's own.
    attempts: int
    # Selects the period that contains `at_ms`, unless there is a `name`.
    every: Schedule | None = None
    name: str | None = None
    # The zone that the program names.
    zone: str | None = None
    is_loop: bool = False
    catch_up: bool = False
    retry_after_ms: int = 0
    # The periods that have failed in this call, which it does not try again.
    failed: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Done:
    """The call has nothing more to do."""


@dataclass(frozen=True)
class NeedsLock:
    """Only the holder of the job's lock can decide."""


@dataclass(frozen=True)
class Run:
    """The record has a new attempt at this period, which may be earlier than the call's own."""

    period: str
    attempt: int


@dataclass(frozen=True)
class Wait:
    """The call releases the lock, and asks again after this time."""

    ms: int
    # The scheduler has fired early; the last attempt has failed or was lost; the servers' time is before the period.
    why: Literal["early", "pause", "clock"]


@dataclass(frozen=True)
class Refuse:
    # "ahead": the period is far in the servers' future. "behind": it is over by their time, and a later one has begun.
    why: Literal["unknownPeriod", "unknownZone", "ahead", "behind"]


type Decision = Done | NeedsLock | Run | Wait | Refuse


@dataclass(frozen=True)
class Verdict:
    decision: Decision
    # The name of the call's own period, and the time until it ends. A named period has no time left.
    period: str = ""
    left_ms: int = 0
    # The caller logs these, once it has stored any change to the record.
    notices: list[Notice] = field(default_factory=list)
