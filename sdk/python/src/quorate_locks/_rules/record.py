"""The changes to a job's record: its history and its latest run, which are written in one transaction."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Literal, NamedTuple

from .history import Entry, History, Notice, Seen
from .latest import Latest, PeriodDone
from .name import order
from .schedule import Period, Schedule
from .zone import LAST_SECOND, Offsets

# How many characters of an error the latest run keeps, and how many an entry keeps.
_ERROR_CHARS_MAX, _ENTRY_ERROR_CHARS_MAX = 1000, 200
_EPOCH, _MS = datetime(1970, 1, 1, tzinfo=UTC), timedelta(milliseconds=1)


@dataclass(frozen=True)
class Runner:
    """The holder of the job's lock, and the servers' time."""

    identity: str
    token: int
    servers_ms: int


class Outcome(NamedTuple):
    """How an attempt has ended. A stopped one does not count, and one that has lost its lock records nothing."""

    state: Literal["done", "stopped", "failed"]
    error: str = ""


@dataclass
class Record:
    # None until a host of release 0.7 or later has used the job.
    history: History | None = None
    # None if the job has never run, or if its znode was not read.
    latest: Latest | None = None
    # The version of the job's znode.
    version: int = 0

    def begin(self, period: Period, zone: Offsets, runner: Runner, now_ms: int) -> Entry:
        """Begins an attempt at `period`.

        The latest run never moves to an earlier period, which old hosts would take as a reason to repeat the later one.
        """
        history, last = self.history, self.latest
        assert history
        entry = history.entry(period, zone)
        entry.state, entry.attempt = "running", min(entry.attempt + 1, 2**32 - 1)
        entry.identity, entry.token = runner.identity, runner.token
        entry.began_ms, entry.took_ms, entry.ended_ms = now_ms, 0, 0
        is_retry = last is not None and order(entry.period) == order(last.period)
        if last and (order(entry.period) < order(last.period) or (is_retry and last.state == "done")):
            return entry
        self.latest = latest = Latest(entry.period, "running", entry.attempt, entry.identity, entry.token, utc(now_ms))
        latest.zone, latest.progress = history.zone or None, entry.progress
        if last:
            latest.last_done = last.last_done
        if last and is_retry:
            latest.error, latest.progress = last.error, last.progress if entry.progress is None else entry.progress
        _see(history, latest, self.version + 1)
        return entry

    def finish(self, period: str, runner: Runner, outcome: Outcome, took_ms: int) -> bool:
        """Records how the runner's attempt at `period` has ended. This needs no lock, and is safe to repeat.

        Returns false, and changes nothing, if another attempt at that period has begun.
        """
        history, latest = self.history, self.latest
        if not history:
            return False
        own = (it for it in history.entries if it.token == runner.token and it.period == period)
        if not (entry := next(own, None)):
            # The response to this write may have been lost, and the entry merged since.
            found = history.find(Period(period), Offsets())
            return bool(found and found[0].state == outcome.state == "done" and found[0].token == 0)
        if entry.state not in ("running", "lost"):
            return True
        if latest and not _has_seen(history, latest) and order(latest.period) == order(period):
            return False
        entry.lost = max(0, entry.lost - (entry.state == "lost"))
        entry.state, entry.took_ms, entry.ended_ms = outcome.state, clamp_ms(took_ms), clamp_ms(runner.servers_ms)
        match outcome.state:
            case "done":
                _complete(entry)
            case "stopped":
                entry.attempt, entry.stopped = max(0, entry.attempt - 1), min(entry.stopped + 1, 2**32 - 1)
            case "failed":
                entry.error = outcome.error[:_ENTRY_ERROR_CHARS_MAX]
        if latest and latest.token == runner.token:
            _end(latest, entry, outcome)
            _see(history, latest, self.version + 1)
        return True

    def adopt(self, history: History, every: Schedule | None, zone: Offsets, now_ms: int) -> list[Notice] | None:
        """Adds a latest run by a host of release 0.6 to `history`. Returns None if there is nothing new.

        Such a run has only a name, which is read in `every`.
        """
        if not (latest := self.latest) or _has_seen(history, latest):
            return None
        if not every and (frontier := history.frontier(None, zone)):
            every = frontier.every

        def resolve(name: str) -> Period:
            if found := history.find(Period(name), zone):
                return found[1]
            return (every.named_with_any_offset(name) if every else None) or Period(name)

        period, notices = resolve(latest.period), []
        # A finished run takes two writes, so after at most two, no other period was finished.
        if history.seen and _wrap(self.version - history.seen.version) in (1, 2):
            if not history.find(period, zone):
                notices = history.record_gap(period, zone, now_ms)
        else:
            history.forget_up_to(latest.period)
            if done := latest.last_done:
                _complete(history.entry(resolve(done.period), zone))
                notices = _forget_unfinished_before(history, done.period)
        entry = history.entry(period, zone)
        if entry.state != "done" or order(entry.period) == order(latest.period):
            _copy(entry, latest)
        _see(history, latest, self.version)
        return notices


def _forget_unfinished_before(history: History, name: str) -> list[Notice]:
    """Drops the unfinished periods that an old host may have finished: from the last run that was seen up to `name`."""
    seen = history.seen.period if history.seen else ""
    dropped = [it for it in history.entries if it.state != "done" and order(seen) <= order(it.period) < order(name)]
    history.entries = [it for it in history.entries if it not in dropped]
    return [it.notice("forgotten") for it in dropped]


def _has_seen(history: History, latest: Latest) -> bool:
    return history.seen is not None and history.seen.token == latest.token


def _see(history: History, latest: Latest, version: int) -> None:
    history.seen = Seen(latest.period, latest.token, _wrap(version))


def _wrap(version: int) -> int:
    """A znode's version is a signed number of 32 bits."""
    return (version + 2**31) % 2**32 - 2**31


def _complete(entry: Entry) -> None:
    entry.state, entry.progress, entry.error = "done", None, ""


def _copy(entry: Entry, latest: Latest) -> None:
    """Takes over an old host's attempt. A period that is done stays done."""
    was_done, seconds = entry.state == "done", latest.seconds or 0
    entry.state, entry.attempt = latest.state, max(entry.attempt, latest.attempt)
    entry.identity, entry.token = latest.identity, latest.token
    entry.began_ms = clamp_ms((latest.began - _EPOCH) // _MS)
    entry.took_ms = int(min(seconds, LAST_SECOND) * 1000 + 0.5) if seconds > 0 else 0
    entry.ended_ms = clamp_ms(entry.began_ms + entry.took_ms)
    entry.error, entry.progress = (latest.error or "")[:_ENTRY_ERROR_CHARS_MAX], latest.progress
    if was_done:
        _complete(entry)


def _end(latest: Latest, entry: Entry, outcome: Outcome) -> None:
    latest.state, latest.attempt, latest.seconds = outcome.state, entry.attempt, entry.took_ms / 1000
    if outcome.state == "done":
        latest.error = latest.progress = None
        latest.last_done = PeriodDone(latest.period, latest.identity, utc(entry.began_ms + entry.took_ms))
    elif outcome.state == "failed":
        latest.error = outcome.error[:_ERROR_CHARS_MAX]


def clamp_ms(ms: int) -> int:
    """Limits a time to those that a record may contain."""
    return max(0, min(ms, 1000 * LAST_SECOND))


def utc(unix_ms: int) -> datetime:
    return _EPOCH + clamp_ms(unix_ms) * _MS
