"""A periodic job on a server. test_behaviour.py covers its decisions."""

import asyncio
import json
import subprocess
import threading
import time
from datetime import datetime, timedelta

import pytest
from quorate_locks import Election, IncompatiblePath, Lock, LockLost, NotAcquired, PeriodicJob, Stopped, Unavailable
from quorate_locks._job_record import JobRecord
from quorate_locks._periods import Schedule
from quorate_locks.testing import find_binary
from support import LIMIT_S, contenders, logged, occupy, record, revoke, wait_for_children, wait_until

# No period of this length ends during a test.
AGE = timedelta(days=36500)


def never(_run):
    pytest.fail("the work has run")


def test_one_of_many_hosts_runs_a_period(connect, path, spawn):
    jobs, runs = [PeriodicJob(connect(), path, identity="host") for _ in range(3)], []
    assert jobs[0].status() is None
    calls = [spawn(job.run_once, "2026-W10", runs.append) for job in jobs * 3]
    assert sorted(it.result(LIMIT_S) for it in calls) == [False] * 8 + [True]
    assert not jobs[0].run_once("2026-W9", never)
    [run], status = runs, jobs[1].status()
    assert (run.period, run.attempt, run.token) == ("2026-W10", 1, status.token)
    assert (status.state, status.identity, status.last_done) == ("done", "host", "2026-W10")


def test_an_interval_skips_the_next_period_and_refuses_a_later_one(client, path):
    job = PeriodicJob(client, path)
    assert job.run_once("2069-12-07", lambda _: None) and not job.run_once(AGE, never)
    assert job.run_once("2069-12-08", lambda _: None)
    with pytest.raises(IncompatiblePath, match="check the clocks and whether the interval has changed"):
        job.run_once(AGE, never)


def test_a_waiting_host_retries_a_failure_and_keeps_unknown_fields(client, connect, path, spawn):
    client.create(path, b'{"recipe":"periodic-job","future":[null]}')
    job, waiters, seen = PeriodicJob(client, path), [], []

    def fail(_run):
        waiters.append(spawn(PeriodicJob(connect(), path).run_once, "1", lambda _: seen.append(job.status())))
        wait_for_children(client, f"{path}/lock", 2)
        raise OSError("no route")

    with pytest.raises(OSError, match="no route"):
        job.run_once("1", fail)
    assert waiters[0].result(LIMIT_S)
    assert [(it.state, it.attempt, it.error) for it in seen] == [("running", 2, "OSError: no route")]
    assert job.status().error is None and record(client, path)["future"] == [None]


def test_work_that_returns_after_its_stop_signal_is_not_done(client, path):
    job = PeriodicJob(client, path)
    with pytest.raises(Stopped):
        job.run_once("1", lambda run: (revoke(client, f"{path}/lock"), run.stopping.wait(LIMIT_S)))
    assert (job.status().state, job.status().attempt) == ("stopped", 0)


def test_a_runner_that_has_lost_the_lock_records_nothing(client, connect, path, spawn):
    def lose(_run):
        for name in client.get_children(f"{path}/lock"):
            client.delete(f"{path}/lock/{name}")
        assert spawn(other.run_once, "2", lambda _: None).result(LIMIT_S)

    other = PeriodicJob(connect(), path)
    with pytest.raises(LockLost):
        PeriodicJob(client, path).run_once("1", lose)
    client.sync(path)
    assert (other.status().period, other.status().state) == ("2", "done")


def test_a_result_is_recorded_after_a_reconnect(ensemble, dial, path):
    link = ensemble.link()
    client = dial(link.connect)

    def disconnect(_run):
        link.cut()
        wait_until(lambda: not client.connected)
        threading.Timer(0.2, link.heal).start()

    assert PeriodicJob(client, path).run_once("1", disconnect) and record(client, path)["state"] == "done"


def test_work_that_finishes_after_its_lease_is_done_if_its_znode_survives(ensemble, client, dial, path):
    link, lock = ensemble.link(), f"{path}/lock"
    job = PeriodicJob(dial(link.connect, timeout=4), path, exit_on_overrun=False)

    def work(_run):
        link.cut()
        # A persistent znode stands for a session that the servers keep through their own outage.
        [holder], replacement = contenders(client, lock), client.transaction()
        replacement.delete(f"{lock}/{holder}")
        replacement.create(f"{lock}/{holder}")
        replacement.commit()
        wait_until(lambda: client.get_children(lock) == [holder])
        link.heal()

    assert job.run_once("1", work) and job.status().state == "done"
    wait_for_children(client, lock, 0)


def test_a_name_waits_through_an_outage_and_an_interval_gives_up(ensemble, client, dial, path, spawn):
    occupy(client, f"{path}-taken/lock")
    taken = spawn(PeriodicJob(client, f"{path}-taken").run_once, 1, never)
    link = ensemble.link()
    job = PeriodicJob(dial(link.connect, timeout=4), path)
    assert job.run_once("1", lambda _: None)
    link.cut()
    named = spawn(job.run_once, "2", lambda _: None)
    with pytest.raises(Unavailable):
        job.run_once(1, never)
    link.heal()
    assert named.result(LIMIT_S) and isinstance(taken.exception(LIMIT_S), NotAcquired)


def test_a_read_ends_with_the_lease_around_it(ensemble, dial, path):
    link = ensemble.link()
    # The read's own limit of 40 s is far beyond the lease.
    job, started_at = PeriodicJob(dial(link.connect), path), time.monotonic()
    holder = dial(link.connect, timeout=4)
    with pytest.raises((Unavailable, LockLost)), Lock(holder, f"{path}-outer", exit_on_overrun=False).hold():
        link.cut()
        job.status()
    assert time.monotonic() - started_at < 40


def test_a_period_is_done_only_after_the_works_threads(client, path):
    job = PeriodicJob(client, path)

    async def work(run):
        has_returned = threading.Event()

        def late():
            assert has_returned.wait(LIMIT_S) and job.status().state == "running"
            raise OSError("late")

        work.task = asyncio.create_task(run.to_thread(late))
        await asyncio.sleep(0)
        asyncio.get_running_loop().call_later(0.05, has_returned.set)

    async def main():
        with pytest.raises(OSError, match="late"):
            await job.run_once_async("1", work)
        await asyncio.gather(work.task, return_exceptions=True)
        assert (await job.status_async()).state == "failed"
        assert await job.run_once_async("1", lambda _: asyncio.sleep(0))

    asyncio.run(main())


@pytest.mark.parametrize("is_async", [False, True])
def test_the_loop_finishes_a_failed_period_before_the_next(client, path, caplog, is_async):
    job, runs, times = PeriodicJob(client, path, retry_after=1), [], []

    def work(run):
        runs.append((run.period, run.attempt))
        times.append(time.monotonic())
        if len(runs) == 1:
            raise OSError("no route")
        if len(runs) == 3:
            job.shutdown()
            run.check()

    if is_async:
        asyncio.run(job.run_async(1, lambda run: run.to_thread(work, run)))
    else:
        job.run(1, work)
    first, retry, later = runs
    assert retry == (first[0], 2) and later[0] > first[0] and later[1] == 1
    assert 0.9 < times[1] - times[0] < 29
    assert len(logged(caplog, "no route")) == 1
    wait_until(lambda: not contenders(client, f"{path}/lock"))
    assert (job.status().state, job.status().last_done) == ("stopped", first[0])


def test_an_idle_loop_ends_with_the_term_around_it(client, path, spawn):
    job, election = PeriodicJob(client, path), Election(client, f"{path}-leader")
    job.run_once(AGE, lambda _: None)
    leader = spawn(election.run, lambda _: (election.shutdown(), job.run(AGE, never)))
    try:
        leader.result(LIMIT_S)
    finally:
        job.shutdown()


@pytest.mark.parametrize("zone", ["UTC", "Asia/Tokyo", "CET-1CEST,M3.5.0,M10.5.0/3"])
def test_the_cli_shares_the_job(ensemble, client, zone):
    def cli(path, *command):
        command = [find_binary(), "lock", "-s", ensemble.connect, path, "--every", f"{AGE.days}d", "--", *command]
        return subprocess.run(command, env={"TZ": zone}, capture_output=True, check=False).returncode

    path, runs = f"/shared-{zone[:3]}", []
    assert cli(path, "/bin/sh", "-c", "exit 3") == 3
    assert PeriodicJob(client, path).run_once(AGE, runs.append) and runs[0].attempt == 2
    assert record(client, path)["zone"] == zone and cli(path, "/bin/sh", "-c", "exit 3") == 0


def test_a_posix_rule_names_the_local_day_and_an_unknown_zone_is_refused():
    daily, at = Schedule.of(timedelta(days=1), 0), datetime.fromisoformat("2027-07-01T22:30Z").timestamp()
    assert daily.period(at, "/job", "CET-1CEST,M3.5.0,M10.5.0/3") == ("2027-07-02", "2027-07-01", 23.5 * 3600)
    for zone in ("Mars", "../Mars", "Mars/Olympus", ""):
        with pytest.raises(IncompatiblePath, match="time zone"):
            daily.period(at, "/job", zone)


@pytest.mark.parametrize("data", [b"{}", b"5", b"\xff", b'{"recipe":"periodic-job","period":"1"}'])
def test_an_unreadable_record_is_refused(data):
    with pytest.raises(IncompatiblePath):
        JobRecord.parse("/job", data)


def test_misuse_is_an_error_and_completes_no_period(client, path):
    client.create(f"{path}-lock", json.dumps({"recipe": "lock"}).encode())
    with pytest.raises(IncompatiblePath):
        PeriodicJob(client, f"{path}-lock").run(1, never)
    assert not client.get_children(f"{path}-lock")
    job = PeriodicJob(client, path)
    for period, offset in [("", 0), ("1", 5), (0, 0), (timedelta(seconds=1.5), 0), (60, 60)]:
        with pytest.raises(ValueError, match="not valid"):
            job.run_once(period, never, offset=offset)
    with pytest.raises(ValueError, match="not valid"):
        PeriodicJob(client, path, retry_after=-1)
    forgotten = asyncio.sleep(0)
    with pytest.raises(TypeError, match="run_async"):
        job.run(1, lambda _: forgotten)
    forgotten.close()
    assert job.status().state == "failed"
