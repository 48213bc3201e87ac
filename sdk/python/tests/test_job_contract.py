"""The rules of the job contract on a server. The host's clock is simulated, and the server's is real."""

import asyncio
import contextlib
import json
import sys
import threading
import time
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from kazoo.exceptions import ConnectionLoss, NoAuthError
from kazoo.protocol import serialization as wire
from kazoo.security import make_digest_acl
from quorate_locks import (
    ClockSkew,
    Election,
    Lock,
    LockLost,
    Months,
    PeriodicJob,
    Stopped,
    Unavailable,
    UnknownPeriod,
    _plan,
)
from quorate_locks._connection import Connection
from quorate_locks._job_session import job_client
from quorate_locks._job_store import JobStore
from quorate_locks._runtime import Runtime
from quorate_locks._tenure import Tenure
from quorate_locks._zones import HostZones
from support import LIMIT_S, contenders, logged, occupy, record, revoke, wait_for_children, wait_until

DAY, HOUR = timedelta(days=1), timedelta(hours=1)
NOON = datetime.now(UTC).replace(hour=12, minute=0, second=0, microsecond=0)
# No period of this length ends during a test.
AGE = timedelta(days=36500)


def never(_run):
    pytest.fail("the work has run")


class Ledger(list):
    """Work that lists its periods, and fails for some."""

    failing = ()

    def __call__(self, run):
        self.append(run.period)
        if run.period in self.failing:
            raise OSError(run.period)


@pytest.fixture
def ledger():
    return Ledger()


@pytest.fixture
def set_clock(monkeypatch):
    def set_clock(at):
        shift_ms = int((at.timestamp() - time.time()) * 1000)
        monkeypatch.setattr(_plan, "wall_ms", lambda: int(time.time() * 1000) + shift_ms)

    return set_clock


def noon(days):
    """Returns noon of a day relative to today."""
    return NOON + days * DAY


def day(days):
    return f"{noon(days):%F}"


def entries(client, path):
    client.sync(path)
    return {it["period"]: it for it in record(client, f"{path}/periods")["entries"]}


def start_long_ago(client, path, set_clock, days):
    """Creates a daily job in UTC that has last run `days` ago."""
    set_clock(noon(-days))
    assert PeriodicJob(client, path, zone="UTC").run_once(DAY, lambda _: None)
    history = record(client, f"{path}/periods") | {"sinceMs": int(noon(-days).timestamp() * 1000)}
    client.set(f"{path}/periods", json.dumps(history).encode())
    set_clock(noon(0))


def delete_holder(client, path):
    for name in client.get_children(f"{path}/lock"):
        client.delete(f"{path}/lock/{name}")


def lose_attempt(job, client, path, period):
    with pytest.raises(LockLost):
        job.run_once(period, lambda run: (delete_holder(client, path), run.stopping.wait(LIMIT_S)))


def test_a_failed_period_runs_by_name_after_a_later_one(client, path, ledger):
    job, ledger.failing = PeriodicJob(client, path), ["2027-W01"]
    with pytest.raises(OSError):
        job.run_once("2027-W01", ledger)
    ledger.failing = ()
    assert job.run_once("2027-W53", ledger) and job.run_once("2027-W01", ledger) and job.run_once("2027-W02", ledger)
    assert not job.run_once("2027-W01", never) and job.status().period == "2027-W53"


def test_an_old_hosts_run_is_adopted_and_earlier_periods_are_unknown(client, path, ledger):
    old = {"period": "5", "state": "done", "attempt": 1, "identity": "old", "token": 1, "began": "2027-01-05T00:00:00Z"}
    client.create(path, json.dumps({"recipe": "periodic-job", **old}).encode())
    job = PeriodicJob(client, path, catch_up=True)
    assert not job.run_once("5", never) and client.get_children(path) == ["periods"]
    with pytest.raises(UnknownPeriod, match="--period 4 --force"):
        job.run_once("4", never)
    assert job.run_once("7", ledger) and ledger == ["7"]


def test_a_done_period_costs_one_read(client, path, monkeypatch):
    job, sent, send = PeriodicJob(client, path), [], Connection.send
    job.run_once(AGE, lambda _: None)
    monkeypatch.setattr(Connection, "send", lambda self, call: (sent.append(call.request), send(self, call)))
    assert not job.run_once(AGE, never)
    assert [it for it in sent if path in str(it)] == [wire.GetData(f"{path}/periods", None)]


def test_missed_periods_are_logged_and_run_only_on_request(client, path, set_clock, ledger, caplog):
    start_long_ago(client, path, set_clock, 4)
    job = PeriodicJob(client, path)
    assert job.run_once(DAY, ledger) and day(-1) in logged(caplog, day(-3))[0]
    assert job.run_once(day(-2), ledger)
    assert PeriodicJob(client, path, catch_up=True).run_once(DAY, ledger)
    assert ledger == [day(0), day(-2), day(-3), day(-1)] and job.status().period == day(0)


@pytest.mark.parametrize("is_async", [False, True])
def test_catching_up_continues_after_a_failure_and_then_raises_it(client, path, set_clock, ledger, is_async):
    start_long_ago(client, path, set_clock, 4)
    job, ledger.failing = PeriodicJob(client, path, catch_up=True), [day(-3), day(-2)]

    def call():
        if is_async:
            return asyncio.run(job.run_once_async(DAY, lambda run: run.to_thread(ledger, run)))
        return job.run_once(DAY, ledger)

    with pytest.raises(OSError, match=day(-3)):
        call()
    ledger.failing = ()
    assert call() and not call()
    assert ledger == [day(it) for it in (-3, -2, -1, 0, -3, -2)]


@pytest.mark.parametrize(("checks", "state"), [(False, "done"), (True, "stopped")])
def test_a_shutdown_during_a_blocking_step_aborts_neither_the_work_nor_its_clean_up(client, path, checks, state):
    job, started = PeriodicJob(client, path), []

    def step(run, loop):
        started.append(run.period)
        job.shutdown()
        wait_until(lambda: run._tenure.is_signalled)
        # The cancellation is on the loop by now.
        asyncio.run_coroutine_threadsafe(asyncio.sleep(0.01), loop).result(LIMIT_S)

    async def work(run):
        try:
            await run.to_thread(step, run, asyncio.get_running_loop())
            if checks:
                run.check()
        finally:
            await asyncio.sleep(0.01)
            await run.to_thread(started.append, "clean-up")

    with contextlib.nullcontext() if state == "done" else pytest.raises(Stopped):
        assert asyncio.run(job.run_once_async("1", work))
    assert (started, job.status().state) == (["1", "clean-up"], state)


@pytest.mark.parametrize("checks", [False, True])
def test_a_term_that_ends_during_a_blocking_step_is_cancelled_when_the_job_returns(client, path, checks):
    election, job, events = Election(client, f"{path}-leader"), PeriodicJob(client, path), []

    def step(run, loop):
        election.shutdown()
        wait_until(lambda: run._tenure.is_signalled)
        asyncio.run_coroutine_threadsafe(asyncio.sleep(0.01), loop).result(LIMIT_S)
        if checks:
            run.check()

    async def lead(_term):
        try:
            await job.run_once_async("1", lambda run: run.to_thread(step, run, asyncio.get_running_loop()))
            events.append("continued")
        finally:
            await asyncio.sleep(0.01)
            events.append("clean-up")

    asyncio.run(election.run_async(lead))
    assert (events, job.status().state) == (["clean-up"], "stopped" if checks else "done")


def test_the_loss_of_a_blocking_lock_around_a_job_cancels_its_blocking_step(client, path):
    def step(run):
        for name in client.get_children(f"{path}-outer"):
            client.delete(f"{path}-outer/{name}")
        assert cancelled.wait(LIMIT_S)

    async def work(run):
        try:
            await run.to_thread(step, run)
        except asyncio.CancelledError:
            cancelled.set()
            raise

    cancelled = threading.Event()
    with pytest.raises(LockLost), Lock(client, f"{path}-outer").hold():
        asyncio.run(PeriodicJob(client, path).run_once_async("1", work))
    assert cancelled.is_set()


def test_a_spared_job_can_still_call_another_job(client, path):
    job, inner = PeriodicJob(client, path), PeriodicJob(client, f"{path}-inner")

    def step(run, loop):
        job.shutdown()
        wait_until(lambda: run._tenure.is_signalled)
        asyncio.run_coroutine_threadsafe(asyncio.sleep(0.01), loop).result(LIMIT_S)

    async def work(run):
        await run.to_thread(step, run, asyncio.get_running_loop())
        assert await inner.run_once_async("1", lambda _: asyncio.sleep(0))

    assert asyncio.run(job.run_once_async("1", work))
    assert (job.status().state, inner.status().state) == ("done", "done")


def test_a_blocking_step_that_obeys_a_slow_signal_keeps_its_clean_up(client, path, monkeypatch):
    job, signal, events = PeriodicJob(client, path), Tenure.signal, []
    cleaning, sent = threading.Event(), threading.Event()

    def slow_signal(tenure):
        signal(tenure)
        # This expires if the event loop has learned of the signal first, because the loop then waits for this thread.
        cleaning.wait(0.2)

    def stop(run):
        run._tenure.stop("requested", "the test has revoked the lock")
        sent.set()

    def step(run):
        stopping = run.stopping
        threading.Thread(target=stop, args=[run]).start()
        stopping.wait(LIMIT_S)

    async def work(run):
        try:
            await run.to_thread(step, run)
        finally:
            cleaning.set()
            await asyncio.to_thread(sent.wait, LIMIT_S)
            events.append("clean-up")

    monkeypatch.setattr(Tenure, "signal", slow_signal)
    with pytest.raises(Stopped):
        asyncio.run(job.run_once_async("1", work))
    assert events == ["clean-up"]


def test_a_loss_cancels_the_coroutine_that_a_shutdown_has_spared(client, path):
    job = PeriodicJob(client, path)

    def step(run, loop):
        job.shutdown()
        wait_until(lambda: run._tenure.is_signalled)
        asyncio.run_coroutine_threadsafe(asyncio.sleep(0.01), loop).result(LIMIT_S)

    async def work(run):
        await run.to_thread(step, run, asyncio.get_running_loop())
        for name in client.get_children(f"{path}/lock"):
            client.delete(f"{path}/lock/{name}")
        await asyncio.sleep(LIMIT_S)
        pytest.fail("the task was not cancelled")

    with pytest.raises(LockLost):
        asyncio.run(job.run_once_async("1", work))


@pytest.mark.parametrize("is_shutdown", [False, True])
def test_an_unseen_stop_signal_ends_catching_up_but_keeps_finished_work(client, path, set_clock, is_shutdown):
    start_long_ago(client, path, set_clock, 3)
    job = PeriodicJob(client, path, catch_up=True)

    def work(run):
        job.shutdown() if is_shutdown else revoke(client, f"{path}/lock")
        wait_until(lambda: run._tenure.is_signalled)

    with pytest.raises(Stopped):
        job.run_once(DAY, work)
    assert (job.status().period, job.status().state) == (day(-2), "done")


@pytest.mark.parametrize("is_shutdown", [False, True])
def test_a_new_session_records_finished_work(ensemble, client, dial, path, is_shutdown):
    link = ensemble.link()
    job = PeriodicJob(runner := dial(link.connect), path)

    def work(run):
        session = runner.client_id[0]
        link.cut()
        ensemble.expire(session)
        threading.Timer(0.3, link.heal).start()
        if is_shutdown:
            wait_until(lambda: run._tenure.loss)
            job.shutdown()

    assert job.run_once("1", work) and entries(client, path)["1"]["state"] == "done"


def test_the_time_of_the_work_does_not_count_towards_the_wait_limit(client, path, set_clock, ledger, spawn):
    def work(run):
        ledger(run)
        if len(ledger) == 1:
            time.sleep(3)
            # This contender holds the lock between the call's two attempts.
            spawn(release, occupy(client, f"{path}/lock"))

    def release(holder):
        wait_until(lambda: not contenders(client, f"{path}/lock")[-1].startswith("lock-"))
        client.delete(holder)

    job = PeriodicJob(client, path, catch_up=True)
    set_clock(noon(-1))
    with pytest.raises(ZeroDivisionError):
        job.run_once(3, lambda _: 1 / 0)
    set_clock(noon(-1) + timedelta(seconds=3))
    assert job.run_once(3, work) and len(ledger) == 2


@pytest.mark.parametrize(("code", "state"), [(0, "stopped"), (1, "running")])
def test_work_that_exits_with_an_error_has_crashed(client, path, code, state):
    job = PeriodicJob(client, path)
    with pytest.raises(SystemExit):
        job.run_once("1", lambda _: sys.exit(code))
    assert job.status().state == state


@pytest.mark.parametrize("other_period", ["1", "2"])
def test_finished_work_is_recorded_unless_its_period_has_begun_again(client, connect, path, other_period):
    def work(_run):
        delete_holder(client, path)
        thread = threading.Thread(target=other.run_once, args=(other_period, lambda _: None))
        thread.start()
        thread.join(LIMIT_S)

    other = PeriodicJob(connect(), path, identity="other")
    with pytest.raises(LockLost) if other_period == "1" else contextlib.nullcontext():
        assert PeriodicJob(client, path, identity="first").run_once("1", work)
    first = entries(client, path)["1"]
    assert (first["state"], first["identity"]) == ("done", "other" if other_period == "1" else "first")
    assert (other.status().period, other.status().identity) == (other_period, "other")


@pytest.mark.parametrize("lost", [0, 1])
def test_a_write_whose_response_is_lost_counts_once(client, path, monkeypatch, ledger, lost):
    writes, send = [], Connection.send

    def lose_response(self, call):
        if isinstance(call.request, wire.Transaction) and "/periods" in str(call.request):
            writes.append(call)
            if len(writes) == lost + 1:
                call.set = lambda _: call.set_exception(ConnectionLoss())
        send(self, call)

    monkeypatch.setattr(Connection, "send", lose_response)
    assert PeriodicJob(client, path).run_once("1", ledger)
    assert len(writes) == 2 and ledger == ["1"] and entries(client, path)["1"]["attempt"] == 1


def test_only_long_periods_use_a_second_session_that_closes_with_the_client(ensemble, client, dial, path):
    def owner(runner, period):
        def work(_run):
            [name] = contenders(client, f"{path}/{period}/lock")
            owners.append(client.exists(f"{path}/{period}/lock/{name}").ephemeralOwner)

        assert PeriodicJob(runner, f"{path}/{period}").run_once(period, work)
        return owners[-1]

    owners, runner, explicit = [], dial(ensemble.connect, timeout=None), dial(ensemble.connect, timeout=10)
    assert owner(runner, 1) == runner.client_id[0] != owner(runner, 600) == owner(runner, "a")
    assert owner(explicit, "b") == explicit.client_id[0]
    second = job_client(runner)
    # An outage of 20 s must end before the stop signal, so its heartbeats are as frequent as the first session's.
    session = Runtime.of(second, path).session
    assert (session.timeout_s, session.pace_s) == (40, 10)
    ensemble.expire(expired := second.client_id[0])
    assert owner(runner, "c") not in (expired, runner.client_id[0])
    runner.stop()
    assert not second.connected


def test_the_second_session_shares_the_chroot_and_later_credentials(ensemble, client, dial, path):
    client.create(path)
    runner = dial(ensemble.connect + path, timeout=None)
    assert PeriodicJob(runner, "/open").run_once("1", lambda _: None)
    runner.add_auth("digest", "bob:secret")
    runner.default_acl = [make_digest_acl("bob", "secret", all=True)]
    assert PeriodicJob(runner, "/protected").run_once("1", lambda _: None)
    with pytest.raises(NoAuthError):
        client.get(f"{path}/protected/periods")


def test_the_history_is_created_without_the_equal_acl_entries_that_zookeeper_refuses(ensemble, dial, path, monkeypatch):
    runner, history_acl, sent = dial(ensemble.connect), JobStore._history_acl, []

    async def note(store):
        sent.extend(acl := await history_acl(store))
        return acl

    runner.add_auth("digest", "app:secret")
    permissions = {"read": True, "write": True, "create": True, "delete": True}
    runner.create(path, acl=[make_digest_acl(it, "secret", **permissions) for it in ["app", "other"]])
    monkeypatch.setattr(JobStore, "_history_acl", note)
    assert PeriodicJob(runner, path).run_once("1", lambda _: None)
    assert [it.id.scheme for it in sent] == ["auth"]


def test_a_run_outlasts_the_first_session_but_an_inner_lock_does_not(ensemble, dial, path):
    runner = dial(ensemble.connect, timeout=None)

    def work(run):
        with pytest.raises(LockLost), Lock(runner, f"{path}-inner").hold() as lease:
            ensemble.expire(runner.client_id[0])
            lease.stopping.wait(LIMIT_S)
        run.check()

    assert PeriodicJob(runner, path).run_once("1", work)


def test_the_wait_for_a_result_ends_before_a_shorter_lease_around_it(ensemble, client, dial, path):
    link = ensemble.link()
    job, outer = (
        PeriodicJob(dial(link.connect), path),
        Lock(dial(link.connect, timeout=4), f"{path}-outer", exit_on_overrun=False),
    )
    with contextlib.suppress(LockLost), outer.hold() as lease:
        with pytest.raises(Unavailable):
            job.run_once("1", lambda _: link.cut())
        link.heal()
    assert not lease._tenure.is_overdue
    wait_until(lambda: entries(client, path)["1"]["state"] == "done")


def test_lost_attempts_pause_and_stopped_ones_cost_nothing(client, path, ledger, spawn):
    job = PeriodicJob(client, path)
    for _ in range(3):
        with pytest.raises(Stopped):
            job.run_once(AGE, lambda run: (revoke(client, f"{path}/lock"), run.stopping.wait(LIMIT_S)))
    for attempt in (1, 2):
        lose_attempt(job, client, path, AGE)
        assert (job.status().state, job.status().attempt) == ("running", attempt)
    waiter = spawn(job.run_once, AGE, never)
    wait_until(lambda: entries(client, path)["1970-01-01"].get("lost") == 2)
    wait_for_children(client, f"{path}/lock", 0)
    job.shutdown()
    assert isinstance(waiter.exception(LIMIT_S), Stopped)
    # The pause counts from its record, and not from each call.
    history = record(client, f"{path}/periods")
    history["entries"][0]["endedMs"] -= 29_000
    client.set(f"{path}/periods", json.dumps(history).encode())
    assert PeriodicJob(client, path).run_once(AGE, ledger)


def test_the_loss_of_an_enclosing_term_is_a_lost_attempt(client, path):
    election, job = Election(client, f"{path}-leader"), PeriodicJob(client, path)

    def lead(_term):
        with pytest.raises(LockLost):
            job.run_once("1", work)
        election.shutdown()

    def work(run):
        for name in client.get_children(f"{path}-leader"):
            client.delete(f"{path}-leader/{name}")
        run.stopping.wait(LIMIT_S)

    with contextlib.suppress(LockLost):
        election.run(lead)
    wait_for_children(client, f"{path}/lock", 0)
    assert job.status().state == "running"


def test_a_loop_that_is_catching_up_ends_with_its_term(client, path, set_clock, ledger):
    start_long_ago(client, path, set_clock, 3)
    election, job = Election(client, f"{path}-leader"), PeriodicJob(client, path, catch_up=True)
    election.run(lambda _: job.run(DAY, lambda run: (ledger(run), election.shutdown())))
    assert ledger == [day(-2)] and job.status().state == "done"


def test_a_scheduler_that_calls_often_is_not_blocked(client, path, set_clock, ledger, spawn):
    def call():
        return PeriodicJob(client, path, zone="UTC").run_once(DAY, ledger)

    set_clock(noon(-1))
    for _ in range(3):
        call()
        time.sleep(0.06)
    set_clock(noon(0))
    holder = occupy(client, f"{path}/lock")
    assert not call()
    named = spawn(PeriodicJob(client, path).run_once, day(0), ledger)
    wait_for_children(client, f"{path}/lock", 2)
    client.delete(holder)
    assert named.result(LIMIT_S) and ledger == [day(-1), day(0)]


def test_retries_after_failures_do_not_make_a_call_leave(client, path, ledger, spawn):
    job, ledger.failing = PeriodicJob(client, path), ["1970-01-01"]
    for _ in range(4):
        with pytest.raises(OSError):
            job.run_once(AGE, ledger)
        time.sleep(0.06)
    holder, ledger.failing = occupy(client, f"{path}/lock"), ()
    waiter = spawn(job.run_once, AGE, ledger)
    wait_for_children(client, f"{path}/lock", 2)
    client.delete(holder)
    assert waiter.result(LIMIT_S)


def test_a_host_without_tzdata_follows_the_jobs_zone_and_months(client, path, set_clock, ledger, monkeypatch):
    set_clock(datetime(2026, 9, 30, 23, 30, tzinfo=ZoneInfo("Europe/Helsinki")))
    assert PeriodicJob(client, path, zone="Europe/Helsinki").run_once(Months(1), ledger)
    monkeypatch.setattr(HostZones, "find", lambda *_: None)
    set_clock(datetime(2026, 9, 30, 21, 30, tzinfo=UTC))
    assert PeriodicJob(client, path).run_once(Months(1), ledger) and ledger == ["2026-09", "2026-10"]


def test_a_scheduler_that_fires_early_gets_its_period(client, path, set_clock, ledger):
    set_clock(noon(-1))
    job = PeriodicJob(client, path)
    assert job.run_once(HOUR, ledger)
    set_clock(noon(-1) + HOUR - timedelta(seconds=0.5))
    assert job.run_once(HOUR, ledger) and ledger[1] == f"{day(-1)}T13:00:00Z"


def test_a_changed_schedule_neither_repeats_nor_hides_a_period(client, path, set_clock, ledger):
    job = PeriodicJob(client, path)
    set_clock(noon(-1) + timedelta(minutes=6))
    assert job.run_once(HOUR, ledger) and not job.run_once(HOUR, never, offset=300)
    assert job.run_once(DAY, ledger, offset=60) and job.run_once(60, ledger)


def test_a_wrong_clock_harms_only_its_own_host(client, path, set_clock, ledger, caplog):
    job, at = PeriodicJob(client, path, zone="UTC"), datetime.now(UTC)
    set_clock(at + 40 * DAY)
    with pytest.raises(ClockSkew, match=f"{at:%F}.*{at + 40 * DAY:%F}"):
        job.run_once(DAY, never)
    set_clock(at + HOUR)
    with pytest.raises(ClockSkew):
        PeriodicJob(client, path).run_once(60, never)
    # A loop logs both times, and waits without the lock.
    loop = threading.Thread(target=job.run, args=(DAY, never))
    set_clock(at + 40 * DAY)
    loop.start()
    wait_until(lambda: logged(caplog, path) and not contenders(client, f"{path}/lock"))
    job.shutdown()
    loop.join(LIMIT_S)
    set_clock(noon(0))
    assert PeriodicJob(client, path, zone="UTC").run_once(DAY, ledger) and ledger == [day(0)]


def test_a_call_waits_for_the_servers_time(client, path, set_clock, ledger, caplog):
    # The period begins five minutes and two seconds from now.
    start = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=302)
    set_clock(start + timedelta(seconds=1))
    assert PeriodicJob(client, path).run_once(HOUR, ledger, offset=int(start.timestamp()) % 3600)
    assert time.time() >= start.timestamp() - 301 and len(logged(caplog, path)) == 1
