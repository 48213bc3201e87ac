"""Nested blocks, and calls that would wait for themselves."""

import asyncio
import contextlib
import queue
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from quorate_locks import Deadlock, Election, Lock, LockLost, NotAcquired, Stopped
from support import LIMIT_S, contenders, occupy, revoke, take, until, wait_for_children


def lose(client, path):
    client.delete(f"{path}/{contenders(client, path)[0]}")


def test_the_loss_of_an_outer_lock_ends_an_inner_wait(client, path, spawn):
    def nest():
        with Lock(client, path).hold(), Lock(client, f"{path}-middle").hold(), Lock(client, f"{path}-inner").hold():
            pytest.fail("the block has started")

    occupy(client, f"{path}-inner")
    work = spawn(nest)
    wait_for_children(client, f"{path}-inner", 2)
    lose(client, path)
    assert type(work.exception(LIMIT_S)) is LockLost
    wait_for_children(client, f"{path}-inner", 1)


def test_clean_up_takes_a_lock_after_a_graceful_stop_but_not_after_a_loss(client, path):
    inner, steps = Lock(client, f"{path}-inner"), []
    with pytest.raises(LockLost), Lock(client, path).hold():
        with pytest.raises(Stopped), inner.hold() as lease:
            revoke(client, path)
            steps.append(lease.stopping.wait(LIMIT_S))
        with pytest.raises(LockLost), inner.hold() as lease:
            lease.check()
            lose(client, path)
            steps.append(lease.stopping.wait(LIMIT_S))
        with pytest.raises(LockLost):
            Election(client, f"{path}-election").run(steps.append)
        steps.append(take(inner))
    assert steps == [True, True] and take(inner)


@pytest.mark.parametrize("fault", [revoke, lose])
def test_work_that_has_only_inherited_the_context_is_not_stopped(client, path, spawn, fault):
    leases, may_end = [], threading.Event()

    async def work(lease):
        leases.append(lease)
        await until(may_end.is_set)

    async def task():
        async with Lock(client, f"{path}-task").hold() as lease:
            await work(lease)

    def thread():
        with Lock(client, f"{path}-thread").hold() as lease:
            asyncio.run(work(lease))

    async def main():
        gate, election = occupy(client, f"{path}-election"), Election(client, f"{path}-election")
        with pytest.raises(Stopped):
            async with Lock(client, path).hold():
                detached = asyncio.gather(task(), asyncio.to_thread(thread), election.run_async(work))
                await until(lambda: len(leases) == 2)
                fault(client, path)
                try:
                    await asyncio.sleep(LIMIT_S)
                finally:
                    client.delete(gate)
                    await until(lambda: len(leases) == 3 or detached.done())
                    signals = [it.stopping.is_set() for it in leases]
                    late = asyncio.create_task(asyncio.to_thread(take, Lock(client, f"{path}-late")))
                    await asyncio.wait([late])
        may_end.set()
        await detached
        assert signals == [False] * 3 and isinstance(late.exception(), LockLost) == (fault is lose)

    spawn(asyncio.run, main()).result(LIMIT_S)


def test_releasing_the_outer_lock_first_does_not_stop_the_inner_one(client, path):
    with contextlib.ExitStack() as first:
        first.enter_context(Lock(client, path).hold())
        with Lock(client, f"{path}-next").hold() as lease:
            first.close()
            lease.check()
            take(Lock(client, path))


@pytest.mark.parametrize("is_async", [False, True])
def test_a_leader_that_waits_for_a_lock_shuts_down(client, path, spawn, is_async):
    election, inner = Election(client, path), Lock(client, f"{path}-inner")
    occupy(client, f"{path}-inner")
    if is_async:
        leader = spawn(asyncio.run, election.run_async(lambda term: term.to_thread(take, inner)))
    else:
        leader = spawn(election.run, lambda _: take(inner))
    wait_for_children(client, f"{path}-inner", 2)
    election.shutdown()
    leader.result(LIMIT_S)


def test_reentering_fails_unless_the_wait_is_limited(client, connect, path, spawn):
    @contextlib.contextmanager
    def wrapped():
        with Lock(client, path).hold():
            yield

    def reenter():
        with wrapped():
            for timeout, error in [(None, Deadlock), (0, NotAcquired), (0.01, NotAcquired)]:
                with pytest.raises(error, match=path):
                    take(Lock(connect(), path), timeout)

    spawn(reenter).result(LIMIT_S)


def test_a_task_cannot_wait_for_itself_but_a_task_that_it_starts_can(client, path, spawn):
    lock = Lock(client, path)

    async def hold():
        async with lock.hold():
            pass

    async def block_the_loop():
        take(lock)

    async def main():
        with pytest.raises(Stopped):
            async with lock.hold() as lease:
                for call in (hold(), lease.to_thread(take, lock), asyncio.create_task(block_the_loop())):
                    with pytest.raises(Deadlock):
                        await call
                [node], detached = contenders(client, path), asyncio.create_task(hold())
                await until(lambda: len(contenders(client, path)) == 2)
                client.set(f"{path}/{node}", b"__REVOKE__")
                await asyncio.sleep(LIMIT_S)
        await detached

    spawn(asyncio.run, main()).result(LIMIT_S)


def test_a_pools_thread_can_wait_for_a_block_that_another_thread_leaves(client, path):
    hold = Lock(client, path).hold()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(hold.__enter__).result(LIMIT_S)
        second = pool.submit(take, Lock(client, path))
        wait_for_children(client, path, 2)
        hold.__exit__(None, None, None)
        assert second.result(LIMIT_S)


def test_a_watch_callback_can_wait_for_a_lock(client, path):
    gate, tokens = occupy(client, path), queue.Queue()
    client.get(gate, lambda _: tokens.put(take(Lock(client, path))))
    client.set(gate, b"")
    wait_for_children(client, path, 2)
    client.delete(gate)
    assert tokens.get(timeout=LIMIT_S)


def test_a_state_listener_cannot_take_a_lock(ensemble, client, path):
    errors = queue.Queue()

    def listener(_state):
        try:
            take(Lock(client, path))
        except Deadlock as error:
            errors.put(error)

    client.add_listener(listener)
    ensemble.expire(client.client_id[0])
    assert path in str(errors.get(timeout=LIMIT_S))


def test_an_inner_release_leaves_the_outer_block_time_to_stop(ensemble, connect, path):
    link = ensemble.link()
    client = connect(link.connect, 12, connection_retry={"max_tries": -1, "max_delay": 0.2})
    with pytest.raises(Stopped) as raised, Lock(client, path).hold() as lease:
        with Lock(client, f"{path}-inner").hold():
            link.cut()
        lease.stopping.wait(LIMIT_S)
        lease.check()
    assert raised.type is Stopped
