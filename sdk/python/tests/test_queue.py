"""Crowds, handovers and tries."""

import asyncio
import contextvars
import json
import threading
import time

import pytest
from quorate_locks import Lock, LockLost, NotAcquired, Stopped, Unavailable
from support import LIMIT_S, contenders, occupy, record, take, until, wait_for_children, wait_until


def test_a_crowd_keeps_its_order_with_few_znodes_and_no_threads(client, connect, path, spawn):
    lock, other, gate, grants = Lock(client, path), Lock(connect(), path), occupy(client, path), []

    async def wait(number):
        async with lock.hold() as lease:
            grants.append((number, lease.token))

    async def main():
        with pytest.raises(NotAcquired):
            take(lock, 0.5)
        await until(lambda: len(contenders(client, path)) == 1)
        threads = set(threading.enumerate())
        tasks = [asyncio.create_task(wait(number)) for number in range(60)]
        await until(lambda: len(contenders(client, path)) == 9)
        assert set(threading.enumerate()) <= threads
        for timeout in (0, 0.001):
            with pytest.raises(NotAcquired):
                take(lock, timeout)
        remote = spawn(take, other)
        await until(lambda: len(contenders(client, path)) == 10)
        tasks[3].cancel()
        tasks[30].cancel()
        await asyncio.wait([tasks[3], tasks[30]])
        client.delete(gate)
        await asyncio.wait(tasks, timeout=LIMIT_S)
        return remote.result(LIMIT_S)

    remote = asyncio.run(main())
    numbers, tokens = map(list, zip(*grants, strict=True))
    assert numbers == [it for it in range(60) if it not in (3, 30)]
    assert tokens == sorted(set(tokens)) and tokens[6] < remote < tokens[7]


@pytest.mark.parametrize("successor", ["quorate", "go-zookeeper", "curator", "gone", "lock delay", "failure"])
def test_a_release_grants_the_lock_only_to_a_quorate_contender(client, path, spawn, successor):
    client.create(path, json.dumps({"recipe": "lock", "hasLockDelay": successor == "lock delay"}).encode())
    gate, tokens = occupy(client, path), []

    def hold():
        with Lock(client, path).hold() as lease:
            tokens.append(lease.token)
            if successor == "gone":
                client.delete(node)
            if successor == "failure":
                raise OSError

    holder = spawn(hold)
    wait_for_children(client, path, 2)
    name = "_c_0-0-lock-" if successor == "curator" else f"_c_{'0' * 32}-lock-"
    data = b"" if successor == "go-zookeeper" else b"next"
    node = client.create(f"{path}/{name}", data, ephemeral=True, sequence=True)
    client.delete(gate)
    assert bool(holder.exception(LIMIT_S)) == (successor == "failure")
    found = record(client, path)
    assert found["releasedTokens"] == tokens and found["released"] == (successor != "quorate")
    if successor == "quorate":
        assert node.endswith(found["node"]) and found["holderIdentity"] == "next" and "token" not in found


def test_a_waiter_that_gives_up_releases_a_grant_that_it_has_not_seen(client, path, spawn):
    occupy(client, path)
    cancel = threading.Event()
    waiter = spawn(take, Lock(client, path), cancel=cancel)
    wait_for_children(client, path, 2)
    stat = client.set(path, json.dumps({"recipe": "lock", "node": min(contenders(client, path))}).encode())
    cancel.set()
    assert type(waiter.exception(LIMIT_S)) is Stopped
    wait_for_children(client, path, 1)
    assert record(client, path)["released"] and record(client, path)["token"] == stat.mzxid


def test_a_waiter_ignores_a_grant_whose_znode_has_been_deleted(client, path, spawn):
    gate = occupy(client, path)
    waiter = spawn(take, Lock(client, path))
    wait_until(lambda: client._data_watchers.get(gate))
    name, plain = min(contenders(client, path)), occupy(client, path)
    with client.transaction() as transaction:
        transaction.delete(gate)
        transaction.set_data(path, json.dumps({"recipe": "lock", "node": name}).encode())
        transaction.delete(f"{path}/{name}")
    wait_until(lambda: waiter.done() or len(contenders(client, path)) == 2)
    assert not waiter.done()
    client.delete(plain)
    assert waiter.result(LIMIT_S)


@pytest.mark.parametrize("fault", ["deleted znodes", "expired session"])
def test_waiters_behind_a_lost_holder_of_their_own_client_get_the_lock(ensemble, client, path, spawn, fault):
    lock, tokens = Lock(client, path, exit_on_overrun=False), set()
    with pytest.raises(LockLost), lock.hold() as lease:
        waiters = [spawn(contextvars.Context().run, take, lock) for _ in range(12)]
        wait_for_children(client, path, 9)
        if fault == "expired session":
            ensemble.expire(client.client_id[0])
        else:
            names = contenders(client, path)
            for place in (4, 1, 0):
                client.delete(f"{path}/{names[place]}")
        tokens = {it.result(LIMIT_S) for it in waiters}
    assert len(tokens) == 12 and min(tokens) > lease.token


def test_a_short_limit_takes_a_free_lock(client, path, monkeypatch):
    monkeypatch.setattr("quorate_locks._hold.SILENT_S", LIMIT_S)
    assert take(Lock(client, path), 1e-6) < take(Lock(client, path), 1e-6)


def test_one_of_many_simultaneous_tries_wins(client, path, spawn):
    may_end = threading.Event()

    def hold():
        with Lock(client, path).hold(0):
            may_end.wait(LIMIT_S)

    tries = [spawn(hold) for _ in range(20)]
    wait_until(lambda: sum(it.done() for it in tries) >= 19)
    may_end.set()
    errors = [type(it.exception(LIMIT_S)) for it in tries]
    assert (errors.count(NotAcquired), errors.count(type(None))) == (19, 1)


def test_an_outage_outlasts_a_short_limit_and_is_not_a_taken_lock(ensemble, client, connect, path, spawn):
    link = ensemble.link()
    clients = [connect(link.connect, it, connection_retry={"max_tries": -1, "max_delay": 0.2}) for it in (4, 40)]
    hasty, patient = (Lock(it, path) for it in clients)
    assert take(hasty) < take(patient)
    occupy(client, f"{path}-taken")
    # The second of these waits for the first, without a watch.
    failures = [spawn(take, Lock(clients[0], f"{path}-taken"), 3) for _ in range(2)]
    wait_for_children(client, f"{path}-taken", 3)
    link.cut()
    wait_until(lambda: not any(it.connected for it in clients))
    attempts = [spawn(take, Lock(clients[1], f"{path}-{limit}"), limit) for limit in (0, 0.01)]
    failures.append(spawn(take, hasty, 0))
    began = time.monotonic()
    with pytest.raises(Unavailable) as raised:
        take(hasty, 0.01)
    assert time.monotonic() - began >= 3.9 and not isinstance(raised.value, NotAcquired)
    assert [type(it.exception(LIMIT_S)) for it in failures] == [Unavailable] * 3
    link.heal()
    assert all(it.result(LIMIT_S) for it in attempts)
