"""The outcomes of a job's periods, as the znode `PATH/periods` stores them."""

import json
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from typing import Any, Literal, NamedTuple

from . import codec
from .name import order
from .schedule import Period, Schedule
from .zone import DAY, LAST_SECOND, Offsets

# The version of the stored format. Other versions are refused.
VERSION = 1
# The newest entries keep their details. Older ones that are done are merged.
_DETAILED = 32
_ENTRIES_MAX = 100

# A lost attempt may still record its result, until the next attempt begins.
State = Literal["missed", "running", "stopped", "failed", "lost", "done"]
NoticeKind = Literal["missed", "abandoned", "postponed", "forgotten", "served"]


class Notice(NamedTuple):
    """Periods that are not done, which the runner logs."""

    kind: NoticeKind
    first: str
    last: str


@dataclass(frozen=True)
class Seen:
    period: str
    token: int
    # The version of the job's znode.
    version: int


@dataclass
class Entry:
    """The outcome of one period, or of a stretch of consecutive periods."""

    # The name of the first period.
    period: str
    state: State
    every: Schedule | None = None
    index: int = 0
    # The number of periods after the first.
    more: int = 0
    # The stretch in Unix seconds, for readers without a calendar. No decision uses these two.
    start: int = 0
    end: int = 0
    # The number of attempts, except those that were stopped, and the numbers that were lost and stopped.
    attempt: int = 0
    lost: int = 0
    stopped: int = 0
    # The servers' time at which the last attempt ended, or was found to be lost.
    ended_ms: int = 0
    # When the last attempt began, by its runner's clock.
    began_ms: int = 0
    took_ms: int = 0
    identity: str = ""
    token: int = 0
    error: str = ""
    # The checkpoint of Rust's `JobRun::save`.
    progress: Any = None

    @classmethod
    def new(cls, first: Period, more: int, zone: Offsets) -> Entry:
        """Returns an entry without attempts, for `first` and `more` further periods."""
        entry = cls(first.name, "missed", first.every, first.index, more)
        if every := first.every:
            entry.start, entry.end = every.start(first.index, zone), every.start(first.index + more + 1, zone)
        return entry

    def first(self) -> Period:
        return Period(self.period, self.every, self.index)

    def last(self) -> Period:
        return self.every.period(self.index + self.more) if self.every else self.first()

    def notice(self, kind: NoticeKind) -> Notice:
        return Notice(kind, self.period, self.last().name)

    def find(self, wanted: Period, zone: Offsets) -> Period | None:
        """Returns this entry's period that is the same as `wanted`."""
        if not (every := self.every):
            return self.first() if self.first().is_same(wanted, zone) else None
        own = range(self.index, self.index + self.more + 1)
        if wanted.every == every:
            return wanted if wanted.index in own else None
        indices = [named.index] if (named := every.named(wanted.name)) else []
        if span := wanted.span(zone):
            middle = (span.start + span.end) // 2
            indices += [every.index_at(it, zone) for it in (middle, middle - 1)]
        periods = (every.period(it) for it in indices if it in own)
        return next((it for it in periods if it.is_same(wanted, zone)), None)

    def stretch(self, first: Period, more: int, zone: Offsets) -> Entry:
        """Returns a stretch with this entry's outcome and counts, but without the details of an attempt."""
        stretch = replace(Entry.new(first, more, zone), state=self.state)
        if self.state != "done":
            stretch.attempt, stretch.lost, stretch.ended_ms = self.attempt, self.lost, self.ended_ms
        return stretch

    def continues(self, earlier: Entry) -> bool:
        return self.index == earlier.index + earlier.more + 1 and self.every is not None and self.every == earlier.every

    def has_length_of(self, every: Schedule | None) -> bool:
        """Returns true if both have periods of one length, or both have named periods."""
        return self.every.has_length_of(every) if self.every and every else self.every == every

    def is_valid(self) -> bool:
        if self.every and not self.every.is_valid():
            return False
        return (
            bool(self.period)
            and min(self.index, self.more, self.attempt, self.lost, self.stopped, self.token) >= 0
            and self.index + self.more <= (self.every.index_max() if self.every else 0)
            and all(0 <= it <= 1000 * LAST_SECOND for it in (self.began_ms, self.ended_ms))
        )


@dataclass
class History:
    version: int
    # The name of the job's zone. It is empty if an earlier release has created the job in UTC.
    zone: str = ""
    # The zone's table, once a host that knows the zone has run the job.
    offsets: Offsets | None = None
    # The servers' time at the job's first run. No earlier period is missed.
    since_ms: int = 0
    # The outcome of a period without an entry is unknown, unless its name sorts after this one.
    forgotten: str = ""
    # The latest run that the entries include. Another one was written by a host of release 0.6.
    seen: Seen | None = None
    # Ordered by name.
    entries: list[Entry] = field(default_factory=list)
    # The fields of later releases.
    rest: dict[str, Any] = field(default_factory=dict)

    @classmethod
    def parse(cls, data: bytes | None) -> History:
        """Raises `ValueError` or `TypeError` if `data` is not a history of this version."""
        it: History = codec.decode(cls, json.loads(data or b""))
        if (
            it.version != VERSION
            or not (it.offsets or Offsets()).is_valid()
            or not all(map(Entry.is_valid, it.entries))
        ):
            raise ValueError("not a valid history")
        return it

    def encode(self) -> bytes:
        return json.dumps(codec.encode(self), separators=(",", ":")).encode()

    def copy(self) -> History:
        return replace(self, entries=[replace(it) for it in self.entries])

    def find(self, wanted: Period, zone: Offsets) -> tuple[Entry, Period] | None:
        """Returns the entry that serves `wanted`, and the period as that names it.

        Of several, one that is done is preferred, and then one with the same name.
        """
        found = [(it, period) for it in self.entries if (period := it.find(wanted, zone))]
        return min(found, key=lambda it: (it[0].state != "done", it[1].name != wanted.name), default=None)

    def attempt(self, token: int) -> Entry | None:
        """Returns the entry of the running attempt with `token`."""
        return next((it for it in self.entries if it.token == token and it.state == "running"), None)

    def entry(self, wanted: Period, zone: Offsets) -> Entry:
        """Returns the entry of `wanted` alone. It is split from its stretch, or added without attempts."""
        if not (found := self.find(wanted, zone)):
            return self._insert(Entry.new(wanted, 0, zone))
        whole, period = found
        if not (whole.every and whole.more):
            return whole
        self.entries.remove(whole)
        if (before := period.index - whole.index) > 0:
            self._insert(whole.stretch(whole.first(), before - 1, zone))
        if before < whole.more:
            self._insert(whole.stretch(whole.every.period(period.index + 1), whole.more - before - 1, zone))
        return self._insert(whole.stretch(period, 0, zone))

    def _insert(self, entry: Entry) -> Entry:
        later = (at for at, it in enumerate(self.entries) if order(it.period) > order(entry.period))
        self.entries.insert(next(later, len(self.entries)), entry)
        return entry

    def schedule_names(self, every: Schedule, zone: Offsets) -> None:
        """Gives `every` to the named periods that belong to it, so that gaps count from them and never cover them."""
        for entry in self.entries:
            if not entry.every and (period := every.named(entry.period)):
                new = Entry.new(period, 0, zone)
                entry.every, entry.index, entry.start, entry.end = every, new.index, new.start, new.end

    def frontier(self, every: Schedule | None, zone: Offsets) -> Period | None:
        """Returns the scheduled period up to which the job has come.

        That is the one that starts last, if it has the length of `every`, and otherwise the one that ends last.
        """
        scheduled = [(it, it.every) for it in reversed(self.entries) if it.every]

        def last_by(boundary: int) -> Entry:
            return max(scheduled, key=lambda it: it[1].start(it[0].index + it[0].more + boundary, zone))[0]

        if not scheduled:
            return None
        return (started if (started := last_by(0)).has_length_of(every) else last_by(1)).last()

    def record_gap(self, following: Period, zone: Offsets, now_ms: int) -> list[Notice]:
        """Records the periods between the frontier and `following` as missed.

        They belong to the frontier's schedule, so a new schedule misses nothing before its first call.
        """
        span, frontier = following.span(zone), self.frontier(following.every, zone)
        if not (span and frontier and (every := frontier.every)):
            return []
        first = frontier.index + 1
        # If the servers' clock was ahead at the first run, its time says nothing.
        if self.since_ms <= now_ms:
            first = max(first, every.index_at(self.since_ms // 1000, zone))
        last = every.period(every.index_at(span.start - 1, zone))
        reach = last.span(zone)
        assert reach
        is_served = 2 * (reach.end - span.start) > min(reach.length, span.length) or last.is_same(following, zone)
        more = last.index - is_served - first
        return [self._insert(Entry.new(every.period(first), more, zone)).notice("missed")] if more >= 0 else []

    def served_before(self, following: Period, zone: Offsets) -> list[Notice]:
        """Reports a date before `following` that a changed schedule has left out, which work by name would lose."""
        if not (every := following.every) or every.seconds % DAY or not following.index:
            return []
        previous = every.period(following.index - 1)
        is_left_out = self.find(previous, zone) and not self.find(Period(previous.name), zone)
        return [Notice("served", previous.name, previous.name)] if is_left_out else []

    def forget_up_to(self, name: str) -> None:
        """Makes the outcome of `name` and all earlier periods unknown, unless they have an entry."""
        self.forgotten = max(self.forgotten, name, key=order)

    def compact(self, zone: Offsets) -> list[Notice]:
        """Keeps the history bounded. It gives up details first, then old periods that are done, then the others."""

        def rank(at: int) -> tuple[bool, bool, bool]:
            entry = self.entries[at]
            # The newest entry of each length stays, because its period may be current.
            is_newest = not any(it.has_length_of(entry.every) for it in self.entries[at + 1 :])
            return entry.state == "running", is_newest, entry.state != "done"

        notices = []
        while self._merge({"done"}, zone):
            pass
        while len(self.entries) > _ENTRIES_MAX:
            if not self._merge({"missed", "stopped", "failed", "lost"}, zone):
                dropped = self.entries.pop(min(range(len(self.entries) - _DETAILED), key=rank))
                self.forget_up_to(dropped.last().name)
                if dropped.state != "done":
                    notices.append(dropped.notice("forgotten"))
        return notices

    def _merge(self, states: Collection[State], zone: Offsets) -> bool:
        """Merges the oldest two consecutive entries in `states`, apart from the detailed ones, if there are any."""
        old = [(at, it) for at, it in enumerate(self.entries[:-_DETAILED]) if it.state in states]
        for second, two in old:
            for first, one in old:
                if first < second and two.continues(one):
                    del self.entries[second]
                    if one.state != two.state:
                        one.state = "failed"
                    one.attempt, one.lost = max(one.attempt, two.attempt), max(one.lost, two.lost)
                    one.ended_ms = max(one.ended_ms, two.ended_ms)
                    self.entries[first] = one.stretch(one.first(), one.more + two.more + 1, zone)
                    return True
        return False
