"""A time zone as a table of offsets, so that a host needs no time zone database to follow it."""

from dataclasses import dataclass, field
from typing import Protocol

DAY = 24 * 60 * 60
# The start of the year 9000. Later clocks are clamped to this, so that every period ends before the year 10000.
LAST_SECOND = 221_845_392_000
# These are never looked up, because a container may have another zone mounted over their file.
UTC_NAMES = ("UTC", "Etc/UTC", "UTC0")
# The days before and after today that a table covers. Beyond them, the nearest offset applies.
TABLE_DAYS = range(-400, 3650)


@dataclass(frozen=True)
class Offsets:
    """The offsets of a zone, in seconds east of UTC. The default is UTC."""

    first: int = 0
    # Unix times, ascending, with the offset from then on.
    transitions: list[tuple[int, int]] = field(default_factory=list)

    def at(self, time: int) -> int:
        return next((offset for since, offset in reversed(self.transitions) if since <= time), self.first)

    def instant(self, local: int) -> int:
        """Returns the first Unix time at which the local clocks show `local` or a later time."""
        instant = local - self.first
        for since, offset in self.transitions:
            if instant < since:
                break
            instant = max(since, local - offset)
        return instant

    def is_valid(self) -> bool:
        offsets = [self.first, *(offset for _, offset in self.transitions)]
        return (
            all(-2 * DAY <= it < 2 * DAY for it in offsets)
            and all(0 <= since < LAST_SECOND for since, _ in self.transitions)
            and self.transitions == sorted(self.transitions)
        )


class Zones(Protocol):
    """The time zones that a host knows."""

    def find(self, name: str) -> Offsets | None:
        """Looks up a name from the tz database, or a POSIX rule."""

    def own(self) -> tuple[str, Offsets]:
        """Returns the name and the table of the process's own zone."""


def look_up(zones: Zones, name: str) -> Offsets | None:
    return Offsets() if not name or name in UTC_NAMES else zones.find(name)
