"""Names and orders a job's periods, as recipes/src/job does. No clock or I/O, except for the time zone database."""

import io
import re
import struct
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from typing import NamedTuple, Self
from zoneinfo import ZoneInfo

from ._errors import IncompatiblePath

_DAY_S = 86400
_EPOCH = datetime(1970, 1, 1)
_POSIX_RULE = re.compile(r"(<[^>]+>|[A-Za-z]{3,})[+-]?[0-9][!-~]*")

Interval = timedelta | int


class Period(NamedTuple):
    name: str
    # The name of the fixed period in UTC at the same time, if it differs.
    utc_name: str | None = None
    # The time until the next period begins.
    left_s: float = 0.0


def order(name: str) -> list[tuple[str, int, str]]:
    """Returns a sort key that compares embedded numbers by value: 2026-W9 equals 2026-W09, and is before 2026-W10."""
    parts = re.findall(r"([0-9]+)|(.)", name, re.DOTALL)
    return [(other or "0", len(digits.lstrip("0")), digits.lstrip("0")) for digits, other in parts]


@dataclass(frozen=True)
class Schedule:
    """Periods of a fixed length, counted from 1970-01-01 in UTC."""

    length_s: int
    offset_s: int

    @classmethod
    def of(cls, interval: Interval, offset: Interval) -> Self:
        length_s, offset_s = (it.total_seconds() if isinstance(it, timedelta) else it for it in (interval, offset))
        if not length_s >= 1 or length_s % 1:
            raise ValueError(f"the interval {interval} is not valid: use whole seconds, at least 1")
        if not 0 <= offset_s < length_s or offset_s % 1:
            raise ValueError(f"the offset {offset} is not valid: use whole seconds, less than the interval")
        return cls(int(length_s), int(offset_s))

    def period(self, at: float, path: str, zone: str | None) -> Period:
        """Returns the period that contains the Unix time `at`. Whole days without an offset follow the job's zone."""
        begin = max(0, int(at) - self.offset_s) // self.length_s * self.length_s + self.offset_s
        days, rest = divmod(self.length_s, _DAY_S)
        name = (_EPOCH + timedelta(seconds=begin)).strftime("%Y-%m-%dT%H:%M:%SZ" if rest else "%Y-%m-%d")
        if zone is None or rest or self.offset_s:
            return Period(name, None, begin + self.length_s - at)
        local = _resolve(path, zone)
        elapsed = (datetime.fromtimestamp(at, local).date() - _EPOCH.date()).days
        first = _EPOCH.replace(tzinfo=local) + timedelta(elapsed // days * days)
        local_name = first.date().isoformat()
        return Period(local_name, None if name == local_name else name, (first + timedelta(days)).timestamp() - at)


def _resolve(path: str, zone: str) -> tzinfo:
    if zone == "UTC":
        return UTC
    try:
        try:
            return ZoneInfo(zone)
        except KeyError, ValueError, OSError:
            if not _POSIX_RULE.fullmatch(zone):
                raise
        # A zone file without transitions follows the rule in its footer (RFC 8536, section 3.3).
        part = struct.pack(">5s31xII6x4s", b"TZif2", 1, 4, b"UTC")
        return ZoneInfo.from_file(io.BytesIO(part + part + f"\n{zone}\n".encode()))
    except KeyError, ValueError, OSError:
        raise IncompatiblePath(f"{path} counts days in the unknown time zone {zone!r}: install tzdata") from None
