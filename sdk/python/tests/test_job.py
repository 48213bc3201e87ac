"""A periodic job on a server. test_job_rules.py covers its decisions, and test_job_contract.py the contract's rules."""

import asyncio
import json
import subprocess
import threading
import time
from datetime import timedelta

import pytest
from kazoo.exceptions import NoAuthError
from kazoo.security import make_acl, make_digest_acl
from quorate_locks import (
    Election,
    IncompatiblePath,
    Lock,
    LockLost,
    Months,
    NotAcquired,
    PeriodicJob,
    Stopped,
    Unavailable,
)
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
    assert not jobs[0].run_once("2026-W010", never)
    [run], status = runs, jobs[1].status()
    assert (run.period, run.attempt, run.token) == ("2026-W10", 1, status.token)
    assert (status.state, status.identity, status.last_done) == ("done", "host", "2026-W10")


def test_a_waiting_host_retries_a_failure_and_keeps_unknown_fields(client, connect, path, spawn):
    client.create(f"{path}/periods", b'{"version":1,"future":[null]}', makepath=True)
    job, waiters, seen = PeriodicJob(client, path), [], []

    def fail(_run):
        waiters.append(spawn(PeriodicJob(connect(), path).run_once, "1", lambda _: seen.append(job.status())))
        wait_for_children(client, f"{path}/lock", 2)
        raise OSError("no route")

    with pytest.raises(OSError, match="no route"):
        job.run_once("1", fail)
    assert waiters[0].result(LIMIT_S)
    assert [(it.state, it.attempt, it.error) for it in seen] == [("running", 2, "OSError: no route")]
    assert job.status().error is None and record(client, f"{path}/periods")["future"] == [None]


def test_work_that_returns_after_its_stop_signal_is_not_done(client, path):
    job = PeriodicJob(client, path)
    with pytest.raises(Stopped):
        job.run_once("1", lambda run: (revoke(client, f"{path}/lock"), run.stopping.wait(LIMIT_S)))
    assert (job.status().state, job.status().attempt) == ("stopped", 0)


def test_a_result_is_recorded_after_a_reconnect(ensemble, dial, path):
    link = ensemble.link()
    client = dial(link.connect)

    def disconnect(_run):
        link.cut()
        wait_until(lambda: not client.connected)
        threading.Timer(0.2, link.heal).start()

    assert PeriodicJob(client, path).run_once("1", disconnect) and record(client, path)["state"] == "done"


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


@pytest.mark.parametrize("znode", ["", "/periods"])
def test_an_unreadable_record_is_refused(client, path, znode):
    path = f"/unreadable{len(znode)}"
    client.create(path + znode, makepath=True)
    for data in [b"{}", b"5", b"\xff", b'{"recipe":"periodic-job","period":"1"}', b'{"version":2}']:
        client.set(path + znode, data)
        with pytest.raises(IncompatiblePath):
            PeriodicJob(client, path).run_once("1", never)


@pytest.mark.parametrize("name", ["1f__lock__", "_c_1f-lock-"])
def test_a_plain_locks_path_is_refused_and_stays_untouched(client, path, name):
    contender = occupy(client, path, name)
    with pytest.raises(IncompatiblePath):
        PeriodicJob(client, path).run_once("1", never)
    assert client.get_children(path) == [contender.rpartition("/")[2]] and not client.get(path)[0]


def test_the_history_is_protected_like_the_job(connect, path):
    client, acl = connect(auth_data=[("digest", "bob:secret")]), [make_digest_acl("bob", "secret", all=True)]
    client.create(path, acl=acl)
    assert PeriodicJob(client, path).run_once("1", lambda _: None) and client.get_acls(f"{path}/periods")[0] == acl
    masked = f"{path}-without-admin"
    client.create(masked, acl=[make_digest_acl("bob", "secret", read=True, write=True, create=True)])
    assert PeriodicJob(client, masked).run_once("1", lambda _: None)
    assert client.get_acls(f"{masked}/periods")[0] == client.get_acls(masked)[0]
    client.create(f"{path}-closed/lock", makepath=True)
    client.set_acls(f"{path}-closed", [make_acl("world", "anyone", read=True, write=True)])
    with pytest.raises(NoAuthError, match="CREATE"):
        PeriodicJob(client, f"{path}-closed").run_once("1", never)


def test_misuse_is_an_error_and_completes_no_period(client, path):
    client.create(f"{path}-lock", json.dumps({"recipe": "lock"}).encode())
    with pytest.raises(IncompatiblePath):
        PeriodicJob(client, f"{path}-lock").run(1, never)
    assert not client.get_children(f"{path}-lock")
    job = PeriodicJob(client, path)
    names = [("", 0), ("1", 5), ("x" * 257, 0), ("\udc80", 0)]
    months = [(Months(0), 0), (Months(1.5), 0), (Months(1), timedelta(days=28))]
    for period, offset in [*names, *months, (0, 0), (timedelta(seconds=1.5), 0), (60, 60), (60, -1)]:
        with pytest.raises(ValueError, match="not valid"):
            job.run_once(period, never, offset=offset)
    for options in [{"retry_after": -1}, {"zone": ""}, {"zone": "Asia/Tokyo"}]:
        with pytest.raises(ValueError, match="not valid"):
            PeriodicJob(client, path, **options).run_once(3600, never)
    with pytest.raises(IncompatiblePath, match="Mars"):
        PeriodicJob(client, path, zone="Mars").run(AGE, never)
    forgotten = asyncio.sleep(0)
    with pytest.raises(TypeError, match="run_async"):
        job.run(1, lambda _: forgotten)
    forgotten.close()
    assert job.status().state == "failed"
