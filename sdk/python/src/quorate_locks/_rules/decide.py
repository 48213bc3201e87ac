"""Decides what a call does next: nothing, wait, run a period, or fail. Times are Unix milliseconds."""

from dataclasses import dataclass, field, replace
from typing import Literal

from .history import VERSION, Entry, History, Notice
from .name import order
from .record import Record, Runner
from .schedule import Period, Schedule, Span
from .zone import DAY, UTC_NAMES, Offsets, Zones, look_up

# A period may begin this long before the servers' time reaches it.
_SKEW_MS = 5 * 60 * 1000
# A clock that is set to the wrong zone is off by less than this. Beyond it the date is wrong, and a call does not wait.
_WRONG_DATE_MS = 15 * 60 * 60 * 1000
# A call this close to the end of a period, and within its last fifth, is an early call for the next one.
_EARLY_MS = 2000
# The pause after a period's second lost attempt, and the limit up to which it doubles.
_PAUSE_FIRST_MS, _PAUSE_MAX_MS = 30 * 1000, 60 * 60 * 1000
# After this many failures, a call stops catching up and only runs its own period.
_FAILURES_MAX = 10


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


def decide(record: Record, call: Call, now_ms: int, runner: Runner | None, zones: Zones) -> Verdict:
    """Decides the next step of `call`, and changes the record accordingly. The caller stores a change before it acts.

    `runner` is None without the lock. The only change is then to adopt a run that an old host has ended.
    """
    if not (history := _history_for(record, call, runner, zones)):
        return Verdict(Refuse("unknownZone"))
    zone = history.offsets or Offsets()
    adopted = record.adopt(history, call.every, zone, now_ms)
    has_news = adopted is not None and bool(runner or (record.latest and record.latest.state != "running"))
    if runner:
        has_news |= _mark_lost(history, runner)
    own = _own_period(history, call, zone)
    span = own.span(zone) if call.name is None else None
    left_ms, notices = max(0, 1000 * span.end - now_ms) if span else 0, adopted or []
    choice = _Choice(history, call, zone, own, now_ms, notices)
    chosen = choice.choose(runner) if runner else choice.peek()
    is_paused = isinstance(chosen, Wait) and chosen.why == "pause"
    if is_kept := isinstance(chosen, Period) or is_paused or (chosen == Done() and has_news):
        record.history = history
    if isinstance(chosen, Period):
        assert runner
        if call.every and call.every.zoned:
            _renew(history, call, now_ms, zones)
        # The runner may have begun already, and lost the response.
        entry = history.attempt(runner.token) or record.begin(chosen, zone, runner, now_ms)
        chosen = Run(chosen.name, entry.attempt)
    elif isinstance(chosen, Wait) and call.is_loop:
        chosen = Wait(min(chosen.ms, max(left_ms, 1)), chosen.why)
    notices = notices + history.compact(zone) if is_kept else [it for it in notices if it.kind == "postponed"]
    return Verdict(chosen, own.name, left_ms, notices)


def _history_for(record: Record, call: Call, runner: Runner | None, zones: Zones) -> History | None:
    """Returns a copy with the zone that applies to `call`, or None if the call needs a table that it cannot get."""
    if record.history:
        history = record.history.copy()
    elif record.latest:
        history = History(VERSION, record.latest.zone or "")
    else:
        history = History(VERSION, since_ms=runner.servers_ms if runner else 0)
        if (it := call.every) and (it.offset or (not it.zoned and it.seconds % DAY == 0)):
            history.zone = UTC_NAMES[0]
        elif call.zone is None:
            history.zone, history.offsets = zones.own()
    is_moved = call.zone not in (None, history.zone)
    if is_moved or (not history.offsets and call.every and call.every.zoned):
        history.zone = history.zone if call.zone is None else call.zone
        history.offsets = look_up(zones, history.zone)
        return history if history.offsets else None
    return history


def _mark_lost(history: History, runner: Runner) -> bool:
    """The lock's holder knows that any other attempt has lost the lock. Returns true if there was one."""
    lost = [it for it in history.entries if it.state == "running" and it.token != runner.token]
    for entry in lost:
        entry.state, entry.lost, entry.ended_ms = "lost", min(entry.lost + 1, 2**32 - 1), runner.servers_ms
    return bool(lost)


def _renew(history: History, call: Call, now_ms: int, zones: Zones) -> None:
    """Replaces the zone's table with this host's, if that agrees about the present or the program names the zone."""
    if offsets := look_up(zones, history.zone):
        present = history.offsets.at(now_ms // 1000) if history.offsets else None
        if call.zone is not None or present == offsets.at(now_ms // 1000):
            history.offsets = offsets


def _own_period(history: History, call: Call, zone: Offsets) -> Period:
    """Returns the period that the call asks for."""
    every = call.every
    if call.name is not None or not every:
        named = Period(call.name or "")
        if every and (period := every.named(named.name)):
            return period
        if found := history.find(named, zone):
            return found[1]
        frontier = history.frontier(None, zone)
        return (frontier.every.named(named.name) if frontier and frontier.every else None) or named
    index = every.index_at(call.at_ms // 1000, zone)
    start, end = every.start(index, zone), every.start(index + 1, zone)
    early_ms = min(_EARLY_MS, 200 * (end - start))
    # A job whose last run began at the very end of its period is scheduled for that time, such as 23:59:59.
    last = next((it for it in reversed(history.entries) if it.began_ms), None)
    runs_late = last and (span := last.first().span(zone)) and -early_ms <= last.began_ms - 1000 * span.end < 60_000
    is_early = not call.is_loop and not runs_late and 1000 * end - call.at_ms <= early_ms
    return every.period(index + is_early)


@dataclass
class _Choice:
    """Chooses among the call's own period and earlier ones that are unfinished."""

    history: History
    call: Call
    zone: Offsets
    own: Period
    now_ms: int
    notices: list[Notice]

    def peek(self) -> Decision:
        """Decides without the lock."""
        if not self._is_open(own := self._own_entry()):
            return NeedsLock() if self._earlier(own) else Done()
        early_ms = 1000 * span.start - self.now_ms if (span := self.own.span(self.zone)) else 0
        return Wait(early_ms, "early") if self.call.name is None and 1 <= early_ms <= _EARLY_MS else NeedsLock()

    def choose(self, runner: Runner) -> Period | Decision:
        """Returns the period to run, or else the decision."""
        call, history = self.call, self.history
        if begun := history.attempt(runner.token):
            return begun.first()
        is_recorded = history.find(self.own, self.zone) is not None
        if is_open := self._is_open(self._own_entry()):
            if obstacle := self._check(is_recorded, runner.servers_ms):
                return obstacle
            if not is_recorded:
                self.notices += history.record_gap(self.own, self.zone, self.now_ms)
        # Recording the gap may have given the period an entry.
        own = self._own_entry()
        queue: list[Entry] = []
        rest: list[Entry] = []
        for it in self._earlier(own):
            if self._clock_wait_ms(it.first(), runner.servers_ms) <= 0:
                # A period that keeps failing goes after the call's own. So does one that crashes, when catching up.
                (queue if it.attempt < call.attempts and not (call.catch_up and it.lost >= 2) else rest).append(it)
        if is_open and (call.catch_up or not queue):
            queue.append(own)
        if call.catch_up or not queue:
            queue += sorted(rest, key=lambda it: it.attempt)
        pauses = [self._pause_ms(it, runner) for it in queue]
        if 0 in pauses:
            chosen = queue[pauses.index(0)]
            if not call.catch_up and chosen == own and not own.began_ms:
                self.notices += [it.notice("abandoned") for it in self._started(own)]
            return chosen.first()
        if pauses and (call.is_loop or is_open):
            return Wait(min(pauses), "pause")
        self.notices += [it.notice("postponed") for it in queue]
        return Done()

    def _own_entry(self) -> Entry:
        """Returns the entry that the call's own period has, or would get."""
        if not (found := self.history.find(self.own, self.zone)):
            return Entry.new(self.own, 0, self.zone)
        entry, period = found
        return replace(entry, period=period.name, index=period.index, more=0)

    def _is_open(self, own: Entry) -> bool:
        """Returns true if the call still has to run its own period."""
        return own.state != "done" and own.period not in self.call.failed

    def _check(self, is_recorded: bool, servers_ms: int) -> Decision | None:
        """Returns the reason why the call's own period may not begin."""
        history, call, own = self.history, self.call, self.own
        span, is_named = own.span(self.zone) or Span(0, 0), call.name is not None
        has_later = any(it.has_length_of(own.every) and order(it.period) > order(own.name) for it in history.entries)
        # What was forgotten under another schedule does not concern this schedule's newest period.
        is_comparable = is_named or has_later or (own.every and own.every.named(history.forgotten))
        if not is_recorded and is_comparable and order(own.name) <= order(history.forgotten):
            return Refuse("unknownPeriod")
        is_over = has_later and servers_ms > 1000 * span.end + _SKEW_MS
        if is_over and not is_named and not (call.catch_up and is_recorded):
            return Refuse("behind")
        if (ms := self._clock_wait_ms(own, servers_ms)) <= 0:
            return None
        return (
            Refuse("ahead") if max(call.at_ms, 1000 * span.start) - servers_ms > _WRONG_DATE_MS else Wait(ms, "clock")
        )

    def _clock_wait_ms(self, period: Period, servers_ms: int) -> int:
        """Returns how long `period` must wait for the servers' time."""
        return 1000 * span.start - _SKEW_MS - servers_ms if (span := period.span(self.zone)) else 0

    def _started(self, own: Entry) -> list[Entry]:
        """Returns the latest period that was started, if it is unfinished and earlier than the call's own."""
        started = [it for it in self.history.entries if it.state != "missed"]
        return [it for it in started[-1:] if _is_earlier(it, own)]

    def _earlier(self, own: Entry) -> list[Entry]:
        """Returns the earlier entries that the call should finish, oldest first."""
        call = self.call
        if not call.catch_up:
            return self._started(own) if call.is_loop else []
        if len(call.failed) >= _FAILURES_MAX:
            return []
        return [it for it in self.history.entries if _is_earlier(it, own) and it.period not in call.failed]

    def _pause_ms(self, entry: Entry, runner: Runner) -> int:
        """Returns the time until the entry's next attempt may begin."""
        pause_ms, delay_ms = 0, self.call.retry_after_ms
        if entry.state == "failed":
            # The host that has failed gives the others a head start.
            pause_ms = delay_ms + min(delay_ms, 1000) if entry.identity == runner.identity else delay_ms
        elif entry.state == "lost" and entry.lost >= 2:
            half_ms = 500 * span.length if (span := entry.first().span(self.zone)) else _PAUSE_MAX_MS
            pause_ms = min(_PAUSE_FIRST_MS << min(entry.lost - 2, 7), half_ms, _PAUSE_MAX_MS)
        elapsed_ms = runner.servers_ms - entry.ended_ms
        # A pause that seems to begin in the future was stamped by a wrong clock.
        return 0 if elapsed_ms < -_SKEW_MS else max(0, min(pause_ms - elapsed_ms, pause_ms))


def _is_earlier(entry: Entry, own: Entry) -> bool:
    return entry.state != "done" and order(entry.period) < order(own.period)
