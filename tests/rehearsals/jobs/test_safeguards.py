"""Ordinary situations in which one of the job's safeguards could fire wrongly, and a job on Apache ZooKeeper."""

import signal
import sys
import time
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest

from tests.rehearsals.jobs.machines import DAY, KINDS

# Friday, at midnight.
START = datetime(2026, 6, 5, tzinfo=UTC)
SEND_TASK = [sys.executable, "-m", "celery", "--app=tasks", "call", "retried"]


def at(day, **later):
    return START + timedelta(day, **later)


def name(day):
    return str(at(day).date())


def start(fleet, jobs, is_zookeeper=False, **settings):
    """Starts new jobs on day 0, and fires the crontabs once."""
    fleet.start_servers(at(0, hours=8), is_zookeeper)
    for job, kinds in jobs.items():
        for kind in kinds:
            fleet.add(job, kind, **settings)
            fleet.allow(name(0))
    fleet.await_hosts()
    for host in fleet.hosts:
        host.set_clock(fleet.shift)


def bill(fleet, day, **options):
    fleet.step(at(day, hours=9), name(day), **options)
    fleet.await_bills(name(day))


def exit_codes(fleet, calls):
    fleet.until_all("to exit", calls, lambda it: it.poll() is not None)
    return sorted(it.returncode for it in calls)


def attempts(fleet, job, period, count):
    fleet.until(f"attempt {count} at {period}", lambda: len(fleet.ledger.of(job, period)) >= count)
    return fleet.ledger.of(job, period)


def test_wrong_clocks_on_the_servers(fleet):
    start(fleet, {it: [it] for it in KINDS})
    fleet.await_bills(name(0))

    # Four minutes behind is within the tolerance.
    fleet.step(at(1), name(1), skew_s=-240)
    fleet.await_bills(name(1), limit_s=30)

    # Beyond five minutes, the period only waits for the excess.
    began = time.monotonic()
    fleet.step(at(2), name(2), skew_s=-310)
    fleet.await_bills(name(2), limit_s=40)
    assert all(fleet.ledger.of(job, name(2))[0].began > began + 8 for job in fleet.jobs)

    # A failure that is stamped a year ahead does not postpone the retry.
    fleet.ledger.policy = lambda _: "fail"
    fleet.step(at(3), name(3), skew_s=365 * DAY)
    fleet.until_all("to fail", fleet.jobs, lambda it: any(run.outcome for run in fleet.ledger.of(it, name(3))))
    fleet.linger()
    fleet.ledger.policy = lambda _: "bill"
    fleet.step(at(3, hours=1))
    fleet.await_bills(name(3), limit_s=30)

    # With the wrong date, nothing runs, and every host logs the servers' time. The correction is enough to catch up.
    fleet.step(at(4), skew_s=-400 * DAY)
    fleet.until_all("to log the servers' time", fleet.hosts, lambda it: name(4 - 400) in it.log, 30)
    assert exit_codes(fleet, fleet.of("cli")[0].processes[-1:]) == [125]
    fleet.step(at(5), name(4), name(5))
    fleet.await_bills(name(4), name(5), limit_s=30)


def test_a_weekday_only_crontab_line(fleet):
    start(fleet, {"report": ["cli"]}, catch_up=False)
    [host] = fleet.hosts
    assert exit_codes(fleet, host.processes) == [0]
    # Neither a weekend nor a Friday that has failed may run on Monday.
    fleet.ledger.policy = lambda it: "fail" if it.period == name(7) else "bill"
    for day in [3, 4, 5, 6, 7, 10]:
        fleet.step(at(day, hours=9), name(day))
        assert exit_codes(fleet, host.processes[-1:]) == [1 if day == 7 else 0]
    assert [it.period for it in fleet.ledger.attempts] == [name(it) for it in [0, 3, 4, 5, 6, 7, 10]]
    assert name(1) in host.log and name(7) in host.log

    fleet.ledger.policy = lambda _: "bill"
    fleet.allow(name(1))
    for day in [7, 7, 1, 6]:
        assert exit_codes(fleet, [host.fire("--every=1d", f"--period={name(day)}")]) == [0]
    assert exit_codes(fleet, [host.fire()]) == [0]
    assert fleet.ledger.billed("report")[-3:] == [name(10), name(7), name(1)]


@pytest.mark.parametrize("catch_up", [False, True], ids=["default", "catch_up"])
def test_a_one_second_period(fleet, catch_up):
    fleet.due["tick"] = None
    start(fleet, {"tick": KINDS}, every=1, catch_up=catch_up)
    ledger, cron = fleet.ledger, fleet.hosts[KINDS.index("cli")]
    for _ in range(15):
        cron.fire()
        fleet.linger(1)

    # A crash costs the ordinary lease, and not the 40 s of a longer period.
    held = []
    ledger.policy = lambda it: "bill" if held or fleet.runner(it).is_cron else held.append(it)
    fleet.until("a run", lambda: held)
    fleet.crash(held[0])
    count = len(ledger.attempts)
    fleet.until("the next run", lambda: len(ledger.attempts) > count, 20)
    fleet.linger(10)

    def start_of(attempt):
        return datetime.fromisoformat(attempt.period).timestamp()

    to_wall_clock = time.time() + fleet.shift - time.monotonic()
    assert all(start_of(it) <= it.began + to_wall_clock for it in ledger.attempts), "a period began early"
    seconds = sorted(start_of(it) for it in ledger.attempts if it.outcome == "billed")
    skipped = sum(later - earlier - 1 for earlier, later in pairwise(seconds))
    fleet.note(f"{len(seconds)} periods billed, {skipped:.0f} skipped")
    assert len(seconds) >= 20 and skipped <= (0 if catch_up else 20)
    assert time.time() + fleet.shift - seconds[-1] < 5, "the job has fallen behind"


def test_a_job_inside_a_leaders_term(fleet, current):
    """The job's long session neither delays a hand-over nor extends the term."""
    kinds = ["rust", "cli", "gunicorn", "go", "spring"]
    fleet.ledger.policy = lambda _: None
    start(fleet, {it: [it, it] for it in kinds}, is_elected=True)

    def runs(count):
        return [attempts(fleet, job, name(0), count)[-1] for job in fleet.jobs]

    for run in runs(1):
        run.excuse = "stopped by a step-down"
        request = fleet.runner(run).spawn([current.cli, "step-down", f"/leaders/{run.job}", "--wait=0"])
        assert exit_codes(fleet, [request]) == [0]
        fleet.linger(1)
        stopped = time.monotonic()
        run.order("check")
        successor = attempts(fleet, run.job, name(0), 2)[-1]
        assert run.outcome == "stopped" and successor.began < stopped + 15
        assert successor.number == 1, "the step-down has cost an attempt"

    # An outage that the job's own lock would survive.
    for run in (second := runs(2)):
        run.excuse = "stopped with its term"
        fleet.allow_exit(fleet.runner(run))
    fleet.ledger.policy = lambda _: "bill"
    fleet.servers.signal(signal.SIGKILL)
    fleet.until_all("to end with its term", second, lambda it: it.outcome, 15)
    fleet.servers.start()
    fleet.until("the servers to return", fleet.servers.are_serving)
    fleet.step(at(0, hours=10))
    fleet.await_bills(name(0))


def test_retries_of_celery_do_not_count_as_a_schedule(fleet):
    """The scheduler fires once. The last of autoretry_for's three retries is the only call that can replace a crash."""
    fleet.ledger.policy = lambda it: "fail" if len(fleet.ledger.attempts) < 3 else None
    start(fleet, {"invoices": ["celery", "celery"]}, has_beat=False, catch_up=False)
    retrying, crashing = fleet.hosts
    retrying.spawn(SEND_TASK)
    third = attempts(fleet, "invoices", name(0), 3)[-1]
    crashing.spawn(SEND_TASK)
    fleet.until("the second worker's task", lambda: "the task has begun" in crashing.log)
    third.order("fail")
    fourth = attempts(fleet, "invoices", name(0), 4)[-1]
    assert fourth.host == crashing.name
    fleet.ledger.policy = lambda _: "bill"
    fleet.crash(fourth)
    fleet.await_bills(name(0))
    assert fleet.ledger.attempts[-1].host == retrying.name


@pytest.mark.parametrize("fault", ["fail", "crash"])
def test_five_crontabs_of_which_two_fail(fleet, fault):
    """Each fires once. Failures cause no pause, and the pause after a second crash does not lose the period."""
    fleet.ledger.policy = lambda _: None
    start(fleet, {"backup": ["cli"] * 5}, catch_up=False)
    for count in (1, 2):
        run = attempts(fleet, "backup", name(0), count)[-1]
        fleet.crash(run) if fault == "crash" else run.order("fail")
    ended = time.monotonic()
    third = attempts(fleet, "backup", name(0), 3)[-1]
    assert third.number == 3 and (third.began > ended + 25) == (fault == "crash")
    assert sum(it.is_running for it in fleet.hosts) >= 3, "a crontab has reported a period that is not done"
    third.order("bill")
    failure = [-signal.SIGKILL] if fault == "crash" else [1]
    assert exit_codes(fleet, [it.processes[0] for it in fleet.hosts]) == sorted([0, 0, 0, *failure * 2])
    assert fleet.ledger.billed("backup") == [name(0)]


def test_a_result_outlives_its_session(fleet):
    """The work ends during an outage, and its host stays paused until the servers have expired its sessions."""
    fleet.ledger.policy = lambda it: None if len(fleet.ledger.of(it.job)) == 1 else "bill"
    fleet.start_servers(at(0, hours=8))
    *_, celery = [fleet.add(it, it, has_beat=False) for it in ["rust", "go", "spring", "cli", "celery"]]
    fleet.allow(name(0))
    fleet.await_hosts()
    calls = [it.fire() for it in fleet.hosts if it.is_cron]
    celery.spawn(SEND_TASK)
    runs = [attempts(fleet, job, name(0), 1)[0] for job in fleet.jobs]
    fleet.servers.signal(signal.SIGKILL)
    fleet.linger(1)
    for run in runs:
        run.order("bill")
    fleet.await_bills(name(0))
    for host in fleet.hosts:
        host.signal(signal.SIGSTOP)
    fleet.servers.start()
    fleet.until("the servers to return", fleet.servers.are_serving)
    fleet.linger(45)
    for host in fleet.hosts:
        host.signal(signal.SIGCONT)
    assert set(exit_codes(fleet, calls)) == {0}
    # Catching up would repeat a period without a result.
    fleet.linger(10)
    fleet.step(at(1), name(1))
    celery.spawn(SEND_TASK)
    fleet.await_bills(name(1))


def test_a_job_on_apache_zookeeper(fleet):
    start(fleet, {"shared": KINDS}, is_zookeeper=True)
    fleet.await_bills(name(0))
    for day in range(1, 7):
        bill(fleet, day, first=day)
    fleet.ledger.policy = lambda it: "fail" if (it.period, it.number) == (name(7), 1) else "bill"
    fleet.step(at(9), name(7), name(8), name(9))
    fleet.await_bills(name(7), name(8), name(9))
    [run] = fleet.hold_runs(at(10), name(10), first=0)
    fleet.crash(run)
    fleet.await_bills(name(10), limit_s=60)
    assert {fleet.runner(it).kind for it in fleet.ledger.attempts} == set(KINDS)
