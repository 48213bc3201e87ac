"""Stop callbacks, shutdown and cancellation."""

import asyncio
import signal
import threading
import time

import anyio
import pytest
from quorate_locks import Election, Lock, LockLost, Stopped
from support import LIMIT_S, occupy, record, revoke, take, wait_for_children


def test_a_blocked_callback_delays_only_the_release(client, path, spawn):
    started, may_return, calls = threading.Event(), threading.Event(), []

    def hold():
        with Lock(client, path).hold() as lease:
            with lease.on_stop(lambda: calls.append("removed")):
                pass
            lease.on_stop(lambda: may_return.wait(LIMIT_S))
            lease.on_stop(lambda: 1 / 0)
            revoke(client, path)
            lease.stopping.wait(LIMIT_S)
            lease.on_stop(started.set)

    holder = spawn(hold)
    assert started.wait(LIMIT_S)
    with Lock(client, f"{path}-other").hold() as lease:
        lease.on_stop(lambda: calls.append("finished"))
    assert client.get_children(path) and not holder.done()
    may_return.set()
    assert type(holder.exception(LIMIT_S)) is Stopped
    assert not calls


def test_shutdown_stops_the_holder_and_the_waiters_of_one_object(client, path, spawn):
    lock = Lock(client, path)
    with pytest.raises(Stopped), lock.hold() as lease:
        waiter = spawn(take, lock)
        wait_for_children(client, path, 2)
        lock.shutdown()
        assert lease.stopping.is_set() and type(waiter.exception(LIMIT_S)) is Stopped
    assert record(client, path)["tenure"]["cause"] == "shut_down"
    with pytest.raises(Stopped):
        take(lock)
    assert take(Lock(client, path))


def test_a_signal_that_another_thread_receives_ends_the_main_threads_wait(client, path, spawn):
    def send():
        wait_for_children(client, path, 2)
        signal.raise_signal(signal.SIGUSR1)

    lock = Lock(client, path)
    occupy(client, path)
    previous = signal.signal(signal.SIGUSR1, lambda *_: lock.shutdown())
    started_at = time.monotonic()
    spawn(send)
    with pytest.raises(Stopped):
        take(lock, LIMIT_S)
    signal.signal(signal.SIGUSR1, previous)
    assert time.monotonic() - started_at < LIMIT_S


def catch_stopped(lease):
    with pytest.raises(Stopped):
        lease.check()


def abort_a_call(lease):
    aborted = threading.Event()
    with lease.on_stop(aborted.set):
        aborted.wait(LIMIT_S)


@pytest.mark.parametrize(
    "see", [lambda it: it.stopping.wait(LIMIT_S), lambda it: it.stopping.is_set(), catch_stopped, abort_a_call]
)
def test_a_lock_whose_work_has_seen_the_signal_is_stopped_but_an_election_succeeds(client, path, see):
    lock, election = Lock(client, path), Election(client, f"{path}-election")
    with pytest.raises(Stopped) as raised, lock.hold() as lease:
        lock.shutdown()
        see(lease)
    assert raised.type is Stopped and not client.get_children(path)
    election.run(lambda term: (election.shutdown(), see(term)))


def test_a_task_that_swallows_its_cancellation_is_stopped(client, path):
    async def main():
        async with Lock(client, path).hold():
            revoke(client, path)
            with pytest.raises(asyncio.CancelledError):
                await asyncio.sleep(LIMIT_S)

    with pytest.raises(Stopped):
        asyncio.run(main())


def test_work_that_ends_without_seeing_the_signal_succeeds(client, path):
    lock = Lock(client, path)
    with lock.hold() as lease:
        with lease.on_stop(pytest.fail):
            lease.check()
        assert not lease.stopping.wait(0)
        lock.shutdown()
        take(Lock(client, f"{path}-clean-up"))
    assert record(client, path)["tenure"]["cause"] == "shut_down"


def test_an_inner_lock_is_stopped_if_its_work_has_seen_the_leaders_signal(client, path):
    def lead(term):
        with pytest.raises(Stopped), Lock(client, f"{path}-inner").hold():
            election.shutdown()
            assert term.stopping.is_set()

    election = Election(client, path)
    election.run(lead)


def test_an_outer_lock_is_stopped_only_if_the_inner_work_has_seen_its_signal(client, path):
    def nest(is_shared):
        outer, inner = Lock(client, path), Lock(client, f"{path}-inner")
        with outer.hold(), pytest.raises(Stopped), inner.hold() as lease:
            (outer if is_shared else inner).shutdown()
            lease.check()

    nest(is_shared=False)
    with pytest.raises(Stopped):
        nest(is_shared=True)


def test_cancelling_a_wait_does_not_stop_work_that_has_started(client, path):
    cancel = threading.Event()
    with Lock(client, path).hold(cancel=cancel) as lease:
        cancel.set()
        lease.check()


def test_an_election_reports_a_loss_during_its_shutdown(client, path):
    election = Election(client, path)
    with pytest.raises(LockLost):
        election.run(lambda _: (election.shutdown(), client.stop()))


def test_a_deadline_does_not_wait_for_the_release(ensemble, connect, client, path):
    link = ensemble.link()
    partitioned = connect(link.connect)

    async def main():
        async with asyncio.timeout(None) as deadline, Lock(partitioned, path).hold():
            link.freeze()
            deadline.reschedule(0)
            await asyncio.sleep(LIMIT_S)

    with pytest.raises(TimeoutError):
        asyncio.run(main())
    assert partitioned.connected
    link.heal()
    wait_for_children(client, path, 0)
    assert record(client, path)["released"]


def test_anyios_cancellation_reaches_a_thread_and_is_not_repeated(client, path):
    async def main():
        loop, task, aborted, counts = asyncio.get_running_loop(), asyncio.current_task(), threading.Event(), []

        def blocking():
            with lease.on_stop(aborted.set):
                loop.call_soon_threadsafe(scope.cancel)
                assert aborted.wait(LIMIT_S)
            for _ in range(20):
                asyncio.run_coroutine_threadsafe(asyncio.sleep(0), loop).result(LIMIT_S)
            counts.append(task.cancelling())

        with anyio.CancelScope() as scope:
            async with Lock(client, path).hold() as lease:
                await lease.to_thread(blocking)
        assert scope.cancelled_caught and counts[0] < 5

    asyncio.run(main())


def test_a_thread_that_obeys_the_signal_logs_no_error(client, path, caplog):
    """asyncio logs the exception of a shielded future."""
    lock, is_cancelled = Lock(client, path), threading.Event()

    def blocking(lease):
        lock.shutdown()
        is_cancelled.wait(LIMIT_S)
        lease.check()

    async def main():
        async with lock.hold() as lease:
            try:
                await lease.to_thread(blocking, lease)
            finally:
                is_cancelled.set()

    with pytest.raises(Stopped):
        asyncio.run(main())
    assert [it.getMessage() for it in caplog.records if it.name == "asyncio"] == []
