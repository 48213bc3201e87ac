"""Divides time into numbered periods, names them, and tells when periods of two schedules are the same.

Times are Unix seconds. A local time counts the seconds since 1970-01-01 00:00 on the clocks of the job's zone.
"""

from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import NamedTuple, Self

from .name import numbers, order
from .zone import DAY, LAST_SECOND, Offsets

_EPOCH = datetime(1970, 1, 1)
_YEARS_MAX = 500


class Span(NamedTuple):
    start: int
    end: int

    @property
    def length(self) -> int:
        return self.end - self.start


@dataclass(frozen=True)
class Schedule:
    """Periods of a number of `seconds` or else `months`, counted from 1970-01-01."""

    seconds: int = 0
    months: int = 0
    # Delays the start of each period, in seconds.
    offset: int = 0
    # The periods are counted in the job's zone, and not in UTC.
    zoned: bool = False

    @classmethod
    def new(cls, seconds: int, months: int, offset: int, names_zone: bool) -> Self:
        """Days and months follow the job's zone. With an offset, they do so only if the program names the zone."""
        return cls(seconds, months, offset, seconds % DAY == 0 and (offset == 0 or names_zone))

    def is_valid(self) -> bool:
        if self.months:
            return 1 <= self.months <= _YEARS_MAX * 12 and not self.seconds and 0 <= self.offset < 28 * DAY
        return 0 <= self.offset < self.seconds <= _YEARS_MAX * 365 * DAY

    def index_max(self) -> int:
        """Returns the highest index of a period that a record may contain."""
        return self._local_index(LAST_SECOND + 2 * DAY)

    def has_length_of(self, other: Schedule) -> bool:
        return (self.seconds, self.months) == (other.seconds, other.months)

    def period(self, index: int) -> Period:
        name = f"{_civil(self._local_start(index)).isoformat()}Z"
        return Period(name[:7] if self.months else name if self.seconds % DAY else name[:10], self, index)

    def start(self, index: int, zone: Offsets) -> int:
        local = self._local_start(index)
        return zone.instant(local) if self.zoned else local

    def index_at(self, time: int, zone: Offsets) -> int:
        """Returns the index of the period that contains `time`. Times before the first period belong to it."""
        index = self._local_index(time + zone.at(time) if self.zoned else time)
        # The clocks may have gone back across the boundary.
        return index + (self.start(index + 1, zone) <= time)

    def named(self, name: str) -> Period | None:
        """Returns the period of this schedule that has the name, if there is one."""
        if (start := self._local_start_of(name)) is None:
            return None
        period = self.period(self._local_index(start))
        return period if order(period.name) == order(name) else None

    def named_with_any_offset(self, name: str) -> Period | None:
        """Like `named`, with whichever offset gives a period that name. Release 0.6 records only a period's name."""
        if (start := self._local_start_of(name)) is None:
            return None
        return (self if self.months else replace(self, offset=start % self.seconds)).named(name)

    def _local_start_of(self, name: str) -> int | None:
        """Returns the local time at which a period with this name would begin."""
        match numbers(name):
            case [year, month] if self.months:
                rest = self.offset
            case [year, month, day] if not self.months and self.seconds % DAY == 0:
                rest = (day - 1) * DAY + self.offset % DAY
            case [year, month, day, hour, minute, second] if self.seconds % DAY:
                rest = (day - 1) * DAY + hour * 3600 + minute * 60 + second
            case _:
                return None
        if not (1970 <= year < 9000 and 1 <= month <= 12):
            return None
        start = _month_start((year - 1970) * 12 + month - 1) + rest
        return start if 0 <= start < LAST_SECOND else None

    def _local_start(self, index: int) -> int:
        return (_month_start(index * self.months) if self.months else index * self.seconds) + self.offset

    def _local_index(self, local: int) -> int:
        elapsed = max(0, local - self.offset)
        if not self.months:
            return elapsed // self.seconds
        day = _civil(elapsed)
        return ((day.year - 1970) * 12 + day.month - 1) // self.months


@dataclass(frozen=True)
class Period:
    name: str
    # None for a period of the program's own calendar.
    every: Schedule | None = None
    # The period's number in `every`.
    index: int = 0

    def span(self, zone: Offsets) -> Span | None:
        return Span(self.every.start(self.index, zone), self.every.start(self.index + 1, zone)) if self.every else None

    def is_same(self, other: Period, zone: Offsets) -> bool:
        """Returns true if one run serves both periods.

        They have the same name and length, or overlap for more than half of the longer. If an offset has moved by
        exactly half a period, equal indices decide.
        """
        has_name, one, two = order(self.name) == order(other.name), self.span(zone), other.span(zone)
        if not (one and two and self.every and other.every):
            return has_name
        overlap, longer = min(one.end, two.end) - max(one.start, two.start), max(one.length, two.length)
        is_tie = 2 * overlap == longer and self.index == other.index
        return 2 * overlap > longer or (self.every.has_length_of(other.every) and (has_name or is_tie))


def _civil(local: int) -> datetime:
    return _EPOCH + timedelta(seconds=local)


def _month_start(months: int) -> int:
    """Returns the local time at which the month begins that is `months` after January 1970."""
    return (datetime(1970 + months // 12, months % 12 + 1, 1) - _EPOCH).days * DAY
