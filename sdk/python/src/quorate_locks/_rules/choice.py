"""Chooses among a call's own period and earlier ones that are unfinished, and checks that the choice may begin."""

from dataclasses import dataclass, replace

from .call import Call, Decision, Done, NeedsLock, Refuse, Wait
from .history import Entry, History, Notice
from .name import order
from .record import Runner
from .schedule import Period, Span
from .zone import Offsets

# A period may begin this long before the servers' time reaches it.
_SKEW_MS = 5 * 60 * 1000
# A clock that is set to the wrong zone is off by less than this. Beyond it the date is wrong, and a call does not wait.
_WRONG_DATE_MS = 15 * 60 * 60 * 1000
# A call this close to the end of a period, and within its last fifth, is an early call for the next one.
EARLY_MS = 2000
# The pause after a period's second lost attempt, and the limit up to which it doubles.
_PAUSE_FIRST_MS, _PAUSE_MAX_MS = 30 * 1000, 60 * 60 * 1000
# After this many failures, a call stops catching up and only runs its own period.
_FAILURES_MAX = 10


@dataclass
class Choice:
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
        return Wait(early_ms, "early") if self.call.name is None and 1 <= early_ms <= EARLY_MS else NeedsLock()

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
                # A period that keeps failing goes after the call's own. So does one that never ends, when catching up.
                never_ends = call.catch_up and max(it.lost, it.stopped) >= 2
                (queue if it.attempt < call.attempts and not never_ends else rest).append(it)
        if is_open and (call.catch_up or not queue):
            queue.append(own)
        if call.catch_up or not queue:
            queue += sorted(rest, key=lambda it: it.attempt + it.stopped)
        pauses = [self._pause_ms(it, runner) for it in queue]
        if 0 in pauses:
            chosen = queue[pauses.index(0)]
            if chosen == own and not own.began_ms:
                self.notices += [it.notice("abandoned") for it in self._started(own) if not call.catch_up]
                self.notices += history.served_before(self.own, self.zone)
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
        started = [it for it in self.history.entries if it.state != "missed" and self._is_known(it)]
        return [it for it in started[-1:] if self._is_earlier(it, own)]

    def _earlier(self, own: Entry) -> list[Entry]:
        """Returns the earlier entries that the call should finish, oldest first."""
        call = self.call
        if not call.catch_up:
            return self._started(own) if call.is_loop else []
        if len(call.failed) >= _FAILURES_MAX:
            return []
        return [it for it in self.history.entries if self._is_earlier(it, own) and it.period not in call.failed]

    def _is_known(self, entry: Entry) -> bool:
        """The work of a scheduled call does not expect the names of another calendar."""
        return bool(entry.every or not self.call.every)

    def _is_earlier(self, entry: Entry, own: Entry) -> bool:
        if entry.state == "done" or not self._is_known(entry) or order(entry.period) >= order(own.period):
            return False
        # After a change of zone, a period of another schedule that is done may have come to serve the entry.
        found = self.history.find(entry.first(), self.zone)
        return not found or found[0].state != "done"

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
