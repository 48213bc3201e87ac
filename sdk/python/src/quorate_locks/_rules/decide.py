"""Decides what a call does next: nothing, wait, run a period, or fail. Times are Unix milliseconds."""

from .call import Call, Done, Refuse, Run, Verdict, Wait
from .choice import EARLY_MS, Choice
from .history import VERSION, History
from .record import Record, Runner
from .schedule import Period
from .zone import DAY, UTC_NAMES, Offsets, Zones, look_up


def decide(record: Record, call: Call, now_ms: int, runner: Runner | None, zones: Zones) -> Verdict:
    """Decides the next step of `call`, and changes the record accordingly. The caller stores a change before it acts.

    `runner` is None without the lock. The only change is then to adopt a run that an old host has ended.
    """
    if not (history := _history_for(record, call, runner, zones)):
        return Verdict(Refuse("unknownZone"))
    zone = history.offsets or Offsets()
    if call.every:
        history.schedule_names(call.every, zone)
    adopted = record.adopt(history, call.every, zone, now_ms)
    has_news = adopted is not None and bool(runner or (record.latest and record.latest.state != "running"))
    if runner:
        has_news |= _mark_lost(history, runner)
    own = _own_period(history, call, zone)
    span = own.span(zone) if call.name is None else None
    left_ms, notices = max(0, 1000 * span.end - now_ms) if span else 0, adopted or []
    choice = Choice(history, call, zone, own, now_ms, notices)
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
    early_ms = min(EARLY_MS, 200 * (end - start))
    # A job whose last run began at the very end of its period is scheduled for that time, such as 23:59:59.
    # A run that began long after its period shows nothing.
    runs = ((it.began_ms, it.first().span(zone)) for it in reversed(history.entries) if it.began_ms)
    lateness = (began_ms - 1000 * span.end for began_ms, span in runs if span)
    runs_late = next((it >= -early_ms for it in lateness if it < 60_000), False)
    is_early = not call.is_loop and not runs_late and 1000 * end - call.at_ms <= early_ms
    return every.period(index + is_early)
