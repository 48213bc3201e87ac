"""The time zones that this host knows, as the tables that a job's history stores."""

import bisect
import contextlib
import functools
import io
import itertools
import os
import re
import struct
import time
from collections.abc import Callable
from datetime import datetime, timedelta, tzinfo
from pathlib import Path
from zoneinfo import ZoneInfo

from ._rules.zone import DAY, TABLE_DAYS, UTC_NAMES, Offsets

_POSIX_RULE = re.compile(r"(<[^>]+>|[A-Za-z]{3,})[+-]?[0-9][!-~]*")
_SYSTEM_ZONE = "/etc/localtime"


class HostZones:
    """Tables are cached for a day, because each takes thousands of lookups."""

    def __init__(self, now_ms: int) -> None:
        self._today = now_ms // 1000 // DAY

    def find(self, name: str) -> Offsets | None:
        return _find(name, self._today)

    def own(self) -> tuple[str, Offsets]:
        return _own(os.environ.get("TZ", _SYSTEM_ZONE).removeprefix(":"), time.tzname, self._today)


@functools.lru_cache(maxsize=32)
def _find(name: str, today: int) -> Offsets | None:
    if not (zone := _resolve(name)):
        return None
    return _table(lambda at: int((datetime.fromtimestamp(at, zone).utcoffset() or timedelta()).total_seconds()), today)


@functools.lru_cache(maxsize=1)
def _own(setting: str, _abbreviations: object, today: int) -> tuple[str, Offsets]:
    """The table is what the process's clock shows. A name counts only if it agrees, because files can be mounted."""
    table = _table(lambda at: time.localtime(at).tm_gmtoff, today)
    if table == Offsets():
        return UTC_NAMES[0], table
    names = [setting]
    if os.path.isabs(setting):
        names = [os.path.realpath(setting).rpartition("zoneinfo/")[2]]
        with contextlib.suppress(OSError, IndexError, UnicodeError):
            # The last line of a zone's file is a rule (RFC 8536, section 3.3).
            names.append(Path(setting).read_bytes().split(b"\n")[-2].decode())
    seasons = [(today + it) * DAY for it in (0, 91, 182, 273)]
    for name in names:
        found = None if name in UTC_NAMES else _find(name, today)
        if found and all(found.at(it) == table.at(it) for it in seasons):
            return name, table
    # A rule for the present offset. POSIX counts westwards.
    offset = table.at(today * DAY)
    return f"LOCAL{'-' if offset > 0 else '+'}{timedelta(seconds=abs(offset))}", table


def _resolve(name: str) -> tzinfo | None:
    with contextlib.suppress(KeyError, ValueError, OSError):
        return ZoneInfo(name)
    if _POSIX_RULE.fullmatch(name):
        # A zone file without transitions follows the rule in its last line.
        part = struct.pack(">5s31xII6x4s", b"TZif2", 1, 4, b"UTC")
        with contextlib.suppress(ValueError):
            return ZoneInfo.from_file(io.BytesIO(part + part + f"\n{name}\n".encode()))
    return None


def _table(offset_at: Callable[[int], int], today: int) -> Offsets:
    """Python does not list a zone's transitions, so this samples each day, and bisects those with a change."""
    samples = [(at, offset_at(at)) for day in TABLE_DAYS if (at := (today + day) * DAY) >= 0]
    transitions = []
    for (start, before), (end, after) in itertools.pairwise(samples):
        if before != after:
            seconds = bisect.bisect_left(range(start, end), True, key=lambda at: offset_at(at) != before)
            transitions.append((start + seconds, after))
    return Offsets(samples[0][1], transitions)
