"""One call of a job: its validated arguments, its wait limit, and the errors and log lines for its decisions."""

import functools
import os
import shlex
import time
from dataclasses import dataclass
from datetime import timedelta

from ._errors import ClockSkew, IncompatiblePath, LockError, NotAcquired, UnknownPeriod
from ._loop import log, now
from ._rules.cadence import Cadence
from ._rules.call import Call, Done, Refuse, Verdict, Wait
from ._rules.decide import decide
from ._rules.history import Notice
from ._rules.record import Record, Runner, clamp_ms, utc
from ._rules.schedule import Schedule
from ._rules.zone import DAY
from ._target import Target
from ._zones import HostZones

# The attempts at a period before a later one precedes it.
_ATTEMPTS = 10
_NAME_CHARS_MAX = 256
# Shorter periods keep the ordinary lease.
_LONG_S = 60
_NOTICES = {
    "missed": "%s: no host has run %s in time; a period runs late by its name, or with catch_up=True",
    "abandoned": "%s: leaving %s unfinished, because a later period is due",
    "postponed": "%s: leaving %s to a later call, because the pause after the last attempt has not ended",
    "served": "%s: %s did not run under that name, because a run on the earlier schedule covered most of it",
    "forgotten": "%s: the record no longer holds the outcome of %s, which may be unfinished",
}


@dataclass(frozen=True)
class Months:
    """An interval of calendar months, counted from January 1970: `Months(3)` gives the quarters."""

    count: int


Interval = timedelta | int | Months
Offset = timedelta | int


def wall_ms() -> int:
    return clamp_ms(time.time_ns() // 1_000_000)


def _schedule(interval: Interval, offset: Offset, zone: str | None) -> Schedule:
    seconds, months = (0, interval.count) if isinstance(interval, Months) else (interval, 0)
    length, delay = (it.total_seconds() if isinstance(it, timedelta) else it for it in (seconds, offset))
    if length % 1 or months % 1 or not Schedule(int(length), int(months)).is_valid():
        raise ValueError(f"the interval {interval} is not valid: use whole seconds or months, from 1 s to 500 years")
    if delay % 1 or not Schedule(int(length), int(months), int(delay)).is_valid():
        raise ValueError(f"the offset {offset} is not valid: use whole seconds, less than the shortest period")
    if zone and length % DAY:
        raise ValueError(
            f"the interval {interval} is not valid with a zone: use whole days or months, or omit the zone"
        )
    return Schedule.new(int(length), int(months), int(delay), zone is not None)


def new_call(period: str | Interval, offset: Offset, zone: str | None, catch_up: bool) -> Call:
    call = Call(wall_ms(), _ATTEMPTS, zone=zone, catch_up=catch_up)
    if not isinstance(period, str):
        call.every = _schedule(period, offset, zone)
    elif 0 < len(period) <= _NAME_CHARS_MAX and not offset and period.encode(errors="replace").decode() == period:
        call.name = period
    else:
        advice = f"use a name such as 2026-12-22, of at most {_NAME_CHARS_MAX} characters and without an offset"
        raise ValueError(f"the period {period!r} is not valid: {advice}")
    return call


@functools.lru_cache(maxsize=1024)
def _cadence(*_job: object) -> Cadence:
    """Returns this process's cadence for a job, because a program may build a new object for each call."""
    return Cadence()


class Plan:
    def __init__(self, lock: Target, call: Call) -> None:
        self.call, self._path = call, lock.path.rpartition("/")[0]
        length_s = call.every and (call.every.seconds or call.every.months * 31 * DAY)
        self.is_long = not length_s or length_s >= _LONG_S
        self._deadline = now() + length_s if length_s and not call.is_loop else None
        self._cadence = Cadence()
        if self._deadline:
            self._cadence = _cadence(os.getpid(), frozenset(lock.client.hosts), lock.client.chroot, self._path)
        self._cadence.on_call(int(now() * 1000))
        # Notices of a write whose response was lost.
        self.unreported: list[Notice] = []

    @property
    def left_s(self) -> float | None:
        """What is left of the wait limit, if there is one."""
        return None if self._deadline is None else max(0.0, self._deadline - now())

    def extend(self, work_s: float) -> None:
        """The work's time does not count towards the wait limit."""
        if self._deadline:
            self._deadline += work_s

    def end(self, has_succeeded: bool) -> None:
        self._cadence.on_return(int(now() * 1000), has_succeeded)

    def decide(self, record: Record, runner: Runner | None = None) -> Verdict:
        now_ms = wall_ms()
        if self.call.is_loop:
            self.call.at_ms = now_ms
        return decide(record, self.call, now_ms, runner, HostZones(now_ms))

    def may_leave(self, verdict: Verdict) -> bool:
        """Returns true if the call need not wait, because its period is done or the scheduler will call again."""
        return not self.call.is_loop and (verdict.decision == Done() or self._cadence.expects_another(verdict.left_ms))

    def report(self, verdict: Verdict) -> None:
        notices, self.unreported = dict.fromkeys(self.unreported + verdict.notices), []
        for kind, first, last in notices:
            periods = f"the period {first}" if first == last else f"the periods {first} to {last}"
            log.warning(_NOTICES[kind], self._path, periods)

    def error(self, verdict: Verdict, servers_ms: int) -> LockError:
        """Explains a refusal, or a wait that is too long for the call."""
        failure = f"cannot run the period {verdict.period} of {self._path}"
        match verdict.decision:
            case Wait(ms, "pause"):
                return NotAcquired(f"{failure} in time: the pause after its last attempt ends in {ms / 1000:.0f} s")
            case Refuse("unknownZone"):
                zone = f"the time zone {self.call.zone!r}" if self.call.zone else "the time zone in its record"
                return IncompatiblePath(f"cannot run {self._path}: this host does not know {zone}: install tzdata")
            case Refuse("unknownPeriod"):
                path, name = shlex.quote(self._path), shlex.quote(verdict.period)
                command = f"quorate lock {path} --every INTERVAL --period {name} --force -- COMMAND"
                advice = f"check the period's name, and if it really did not run, use `{command}`"
                return UnknownPeriod(f"{failure}: the record cannot tell whether it is done: {advice}")
        problem = "it is over" if verdict.decision == Refuse("behind") else "it has not begun"
        ours, theirs = (f"{utc(it):%Y-%m-%dT%H:%M:%SZ}" for it in (wall_ms(), servers_ms))
        return ClockSkew(
            f"{failure}: {problem} by the servers' time, {theirs}; this host's is {ours}: check the clocks"
        )
