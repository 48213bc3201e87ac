"""Work that outlives its lease ends its process, and healthy work does not. Each holder is a separate process."""

import os
import signal
import subprocess
import sys
import textwrap

import pytest
from quorate_locks.testing import Ensemble
from support import LIMIT_S, contenders, revoke, wait_for_children, wait_until

TIMEOUT_S = 10
PRELUDE = f"""
import asyncio, os, sys, time
from kazoo.client import KazooClient
from quorate_locks import Election, Lock, LockLost, Stopped

TIMEOUT_S, path = {TIMEOUT_S}, os.environ["LOCK"]
client = KazooClient(os.environ["SERVERS"], timeout=TIMEOUT_S)
client.start(60)
"""
OBLIVIOUS = """
with Lock(client, path).hold():
    print("started", flush=True)
    for line in sys.stdin:
        with Lock(client, f"{path}-probe").hold():
            print("confirmed", flush=True)
"""


@pytest.fixture
def start(ensemble, path, tmp_path):
    processes = []

    def start(code, *runner, servers=ensemble.connect):
        script = tmp_path / "test_holder.py"
        script.write_text(PRELUDE + textwrap.dedent(code))
        settings = {**os.environ, "LOCK": path, "SERVERS": servers, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        processes.append(subprocess.Popen([sys.executable, *runner, script], env=settings, text=True, **pipes))
        return processes[-1]

    yield start
    for process in processes:
        with process:
            process.kill()


def await_start(holder):
    assert holder.stdout.readline() == "started\n"
    return holder


def break_lock(client, path):
    client.delete(f"{path}/{contenders(client, path)[0]}")


def assert_succeeds(holder):
    _, errors = holder.communicate(timeout=LIMIT_S)
    assert holder.returncode == 0, errors


def test_work_that_ignores_the_signal_ends_its_process(start, client, path):
    holder = await_start(start(OBLIVIOUS))
    break_lock(client, path)
    assert holder.wait(LIMIT_S) == 123 and path in holder.stderr.read()


def test_the_opt_out_only_reports_an_overrun(start, client, path):
    holder = start("""
        def lead(_):
            print("started", flush=True)
            while election.is_live:
                time.sleep(0.01)
            print(sys.stdin.read())
            os._exit(0)
        election = Election(client, path, exit_on_overrun=False)
        election.run(lead)
    """)
    await_start(holder)
    break_lock(client, path)
    assert path in holder.stderr.readline()
    assert_succeeds(holder)


@pytest.mark.parametrize("is_cleaning_up", [False, True])
def test_a_holder_that_resumes_from_a_pause_has_time_to_stop(start, client, path, is_cleaning_up):
    holder = start("""
        try:
            with Lock(client, path).hold() as lease:
                print("started", flush=True)
                lease.stopping.wait()
                print("signalled", flush=True)
                sys.stdin.read()
                time.sleep(TIMEOUT_S / 10)
        except LockLost:
            sys.exit(0)
        sys.exit(1)
    """)
    await_start(holder)
    if is_cleaning_up:
        revoke(client, path)
        assert holder.stdout.readline() == "signalled\n"
    holder.send_signal(signal.SIGSTOP)
    wait_for_children(client, path, 0)
    holder.send_signal(signal.SIGCONT)
    assert_succeeds(holder)


def test_a_holder_that_kept_the_gil_beyond_its_session_exits_after_the_call(start, client, path):
    holder = start("""
        import ctypes
        with Lock(client, path).hold():
            print("started", flush=True)
            ctypes.PyDLL(None).getchar()
            sys.stdin.read()
    """)
    await_start(holder)
    wait_for_children(client, path, 0)
    print(file=holder.stdin, flush=True)
    assert holder.wait(LIMIT_S) == 123 and path in holder.stderr.read()


def test_a_slow_clean_up_is_no_overrun_while_the_lock_is_held(start, client, path):
    holder = start("""
        def lead(term):
            print("started", flush=True)
            term.stopping.wait()
            time.sleep(TIMEOUT_S / 2)
            election.shutdown()
        election = Election(client, path)
        election.run(lead)
    """)
    await_start(holder)
    revoke(client, path)
    assert_succeeds(holder)


def test_a_rolling_restart_ends_no_holder(start):
    with Ensemble() as ensemble:
        holder = await_start(start(OBLIVIOUS, servers=ensemble.connect))
        for _ in range(3):
            ensemble.restart(ensemble.kill_leader())
            print(file=holder.stdin, flush=True)
            assert holder.stdout.readline() == "confirmed\n", holder.stderr.read()
        assert_succeeds(holder)


def test_a_task_that_has_not_begun_or_was_dropped_is_no_overrun(start):
    holder = start("""
        async def hold(name):
            async with Lock(client, f"{path}/{name}").hold():
                began.set()
                await asyncio.Event().wait()
        began, closed, stalled = asyncio.Event(), asyncio.new_event_loop(), asyncio.new_event_loop()
        tasks = [closed.create_task(hold("dropped")), stalled.create_task(hold("stalled"))]
        closed.run_until_complete(began.wait())
        closed.close()
        gate = client.create(f"{path}/stalled/lock-", ephemeral=True, sequence=True, makepath=True)
        stalled.run_until_complete(asyncio.sleep(0))
        client.delete(gate)
        while b"holderIdentity" not in client.get(f"{path}/stalled")[0]:
            time.sleep(0.01)
        client.stop()
        time.sleep(TIMEOUT_S / 2)
        os._exit(0)
    """)
    assert_succeeds(holder)


def test_work_that_a_test_leaves_behind_does_not_end_the_test_runner(start):
    holder = start("""
        from quorate_locks.testing import Ensemble
        def lead(_):
            ensemble.close()
            client.stop()
            sys.stdin.read()
            os._exit(0)
        ensemble = Ensemble(servers=1)
        client = KazooClient(ensemble.connect, timeout=TIMEOUT_S)
        client.start(60)
        Election(client, path).run(lead)
    """)
    assert any("still running" in line for line in holder.stderr)
    assert_succeeds(holder)


def test_pytest_shows_the_reason_although_it_captures_output(start, client, path):
    code = """
        def test_oblivious_work():
            with Lock(client, path).hold():
                time.sleep(300)
    """
    runner = start(code, "-m", "pytest", "-p", "quorate_locks.pytest_plugin", "-p", "no:cacheprovider")
    wait_until(lambda: contenders(client, path) and b"holderIdentity" in client.get(path)[0])
    break_lock(client, path)
    assert runner.wait(LIMIT_S) == 123 and path in runner.stderr.read()
