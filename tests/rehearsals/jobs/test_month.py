"""September 2010 in Cairo, where the clocks changed at midnight on the 10th and again on the 30th."""

import signal
import time
from collections import Counter
from datetime import UTC, date, datetime, timedelta
from zoneinfo import ZoneInfo

from tests.rehearsals.jobs.machines import DAY, HOUR, KINDS

CAIRO = ZoneInfo("Africa/Cairo")


def name(day):
    """Day 0 is the last of August, and day 31 the first of October."""
    return str(date(2010, 8, 31) + timedelta(day))


def at(day, clock="00:00", zone=CAIRO):
    return datetime.fromisoformat(f"{name(day)} {clock}").replace(tzinfo=zone)


def half(fleet, parity):
    return [host for job in fleet.jobs for host in fleet.of(job)[parity::2]]


def bill(fleet, day, first=None):
    fleet.step(at(day), name(day), first=first)
    fleet.await_bills(name(day))


def nothing_is_due(fleet, when):
    fleet.step(when)
    fleet.linger(4)


def begin(fleet, release, day):
    """Starts a job per kind of host, and one for all. In 66490ce, only the CLI can give a job its zone."""
    fleet.start_servers(at(day))
    jobs = {kind: [kind, kind] for kind in KINDS} | {"shared": KINDS}
    for job in jobs:
        fleet.add(job, "cli", release=release, zone=CAIRO.key)
    bill(fleet, day)
    fleet.hosts.clear()
    for job, kinds in jobs.items():
        for number, kind in enumerate(kinds):
            fleet.add(job, kind, release=release, zone=["UTC", CAIRO.key][number % 2])
    fleet.await_hosts()


def deploy_during_runs(fleet, day):
    runs = fleet.hold_runs(at(day), name(day), first=day)
    # A command that handles SIGTERM has seen its stop signal, so its period would be unfinished.
    for run in runs:
        if fleet.runner(run).is_cron:
            run.order("ignore")
    fleet.linger(1)
    with fleet.stopping([fleet.runner(it) for it in runs]):
        fleet.linger(3)
        for run in runs:
            run.order("bill")
    fleet.await_bills(name(day))


def crash(fleet, day):
    for run in fleet.hold_runs(at(day), name(day), first=day):
        fleet.crash(run)
    killed = time.monotonic()
    fleet.await_bills(name(day), limit_s=60)
    fleet.note(f"retried after { ({it: round(fleet.ledger.of(it)[-1].began - killed) for it in fleet.jobs}) } s")
    fleet.await_hosts()


def end_outage(fleet, began, is_frozen=False, limit_s=90):
    if is_frozen:
        fleet.servers.signal(signal.SIGCONT)
    else:
        fleet.servers.start()
    fleet.until("the servers to return, which needs an idle machine", fleet.servers.are_serving, limit_s)
    fleet.note(f"the outage lasted {time.monotonic() - began:.1f} s")


def short_outage(fleet, day, is_frozen):
    runs = fleet.hold_runs(at(day), name(day), first=day)
    began = time.monotonic()
    fleet.servers.signal(signal.SIGSTOP if is_frozen else signal.SIGKILL)
    # The election takes the rest of the 20 s.
    fleet.linger(19)
    end_outage(fleet, began, is_frozen, limit_s=5)
    # A stop signal would have come by now.
    fleet.linger(began + 29 - time.monotonic())
    for run in runs:
        run.order("check")
    fleet.await_bills(name(day))


def long_outage(fleet, day):
    """The shared job's work obeys its stop signal. The others overrun, so their hosts restart during the outage."""
    *stubborn, obedient = runs = fleet.hold_runs(at(day), name(day), first=day)
    began = time.monotonic()
    fleet.servers.signal(signal.SIGKILL)
    fleet.linger(20)
    for run in runs:
        run.excuse = "stopped by the long outage"
    for run in stubborn:
        fleet.allow_exit(fleet.runner(run))
    fleet.linger(9)
    obedient.order("check")
    fleet.until_all("to end with its lease", runs, lambda it: it.outcome, 15)
    assert obedient.outcome == "stopped"
    fleet.linger(5)
    fleet.await_hosts()
    fleet.linger(began + 170 - time.monotonic())
    assert all(it.serves_http() for it in fleet.hosts if it.kind == "gunicorn")
    fleet.linger(began + 180 - time.monotonic())
    end_outage(fleet, began)
    fleet.await_bills(name(day))
    fleet.may_exit.clear()


def failing_day(fleet, day):
    """The day fails until the day after next, and does not block the day between."""
    fleet.ledger.policy = lambda it: "fail" if it.period == name(day) else "bill"
    fleet.step(at(day), name(day))
    fleet.until_all("to retry", fleet.jobs, lambda it: len(fleet.ledger.of(it, name(day))) >= 2)
    bill(fleet, day + 1)
    fleet.ledger.policy = lambda _: "bill"
    fleet.step(at(day + 2), name(day + 2))
    fleet.await_bills(name(day), name(day + 2))


def missed_days(fleet, days):
    """No host runs on the first days, as if the fleet were switched off."""
    names = [name(it) for it in days]
    fleet.step(at(days[-1]), *names)
    fleet.await_bills(*names)
    for job in fleet.jobs:
        assert fleet.ledger.billed(job)[-len(names) :] == names


def wrong_clocks(fleet, day):
    """Half of the hosts are a day ahead, and then 40 days. They stay wrong while the next day begins."""
    wrong = half(fleet, 1)
    for days in (1, 40):
        for host in wrong:
            host.set_clock(fleet.shift + days * DAY)
        fleet.linger(4)
    fleet.step(at(day), name(day), without=wrong)
    fleet.await_bills(name(day))
    fleet.deploy(wrong)


def changed_schedule(fleet, day):
    """Hours for an afternoon, whose offset changes one half of the fleet at a time, and then days again."""

    def step(clock, *starts, first=None):
        periods = [f"{name(day)}T{it}:00Z" for it in starts]
        fleet.step(at(day, clock, UTC), *periods, first=first)
        fleet.await_bills(*periods)

    step("12:20")
    fleet.allow(f"{name(day)}T12:00:00Z")
    fleet.deploy(fleet.hosts, every=HOUR)
    step("12:30", "12:00")
    fleet.deploy(half(fleet, 0), offset=600)
    step("12:40")
    step("13:05", "13:00")
    step("13:15")
    step("14:15", "14:10", first=0)
    fleet.deploy(half(fleet, 1), offset=600)
    step("16:15", "15:10", "16:10")
    fleet.deploy(fleet.hosts, every=DAY, offset=0)
    step("17:15")


def test_month(fleet, released, current):
    begin(fleet, released, -1)
    bill(fleet, 0)
    fleet.deploy(half(fleet, 0), release=current)
    for day in range(1, 7):
        bill(fleet, day, first=day)
    fleet.deploy(half(fleet, 1), release=current)
    bill(fleet, 7)
    deploy_during_runs(fleet, 8)
    short_outage(fleet, 9, is_frozen=False)

    # The 10th has no midnight.
    nothing_is_due(fleet, at(9, "23:55"))
    fleet.step(at(10, "01:00"), name(10))
    fleet.await_bills(name(10))

    crash(fleet, 11)
    short_outage(fleet, 12, is_frozen=True)
    failing_day(fleet, 13)
    long_outage(fleet, 16)
    bill(fleet, 17)
    missed_days(fleet, [18, 19, 20])
    wrong_clocks(fleet, 21)
    changed_schedule(fleet, 21)
    bill(fleet, 22)

    # A rollback, and a second upgrade.
    fleet.deploy(half(fleet, 0), release=released)
    for day in range(23, 27):
        bill(fleet, day, first=day)
    fleet.deploy(half(fleet, 1), release=released)
    bill(fleet, 27)
    bill(fleet, 28)
    fleet.deploy(fleet.hosts, release=current)
    bill(fleet, 29)

    # The 30th has 25 hours.
    bill(fleet, 30)
    nothing_is_due(fleet, at(30, "23:55").replace(fold=1))
    bill(fleet, 31)

    for job in fleet.jobs:
        assert sorted(fleet.ledger.billed(job)) == sorted(fleet.due[job])
        assert {name(it) for it in range(-1, 32)} <= fleet.due[job]
        fleet.note(f"{job}: {dict(Counter(it.excuse or it.outcome for it in fleet.ledger.of(job)))}")
    assert {fleet.runner(it).kind for it in fleet.ledger.of("shared")[1:]} == set(KINDS)
