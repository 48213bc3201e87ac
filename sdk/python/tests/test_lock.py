"""What is particular to Python. The conformance suite tests the contract."""

import asyncio
import contextlib
import threading
import time

import pytest
from kazoo.exceptions import ConnectionClosedError
from kazoo.security import make_digest_acl
from quorate_locks import Election, Lock, LockLost, NotAcquired, Stopped
from quorate_locks.testing import Ensemble
from support import LIMIT_S, contenders, revoke, until


def test_the_stop_signal_becomes_an_error_and_leaves_the_task_usable(client, path):
    async def main():
        with pytest.raises(Stopped, match="the reason") as raised:
            async with Lock(client, path).hold():
                revoke(client, path)
                await asyncio.sleep(LIMIT_S)
        assert type(raised.value) is Stopped
        assert asyncio.current_task().cancelling() == 0

    asyncio.run(main())


def test_a_cancelled_holder_keeps_the_lock_until_its_thread_has_returned(client, path):
    started, signalled, may_return = threading.Event(), threading.Event(), threading.Event()

    def blocking(lease):
        started.set()
        if lease.stopping.wait(LIMIT_S):
            signalled.set()
        may_return.wait(LIMIT_S)

    async def hold():
        async with Lock(client, path).hold() as lease:
            await lease.to_thread(blocking, lease)

    async def main():
        task = asyncio.create_task(hold())
        await until(started.is_set)
        task.cancel()
        await until(signalled.is_set)
        task.cancel()
        await asyncio.wait([task], timeout=0.3)
        assert not task.done() and client.get_children(path)
        may_return.set()
        await asyncio.wait([task])
        assert task.cancelled()
        await until(lambda: not client.get_children(path))

    asyncio.run(main())


def test_nested_locks_cancel_once_and_let_the_clean_up_finish(client, path):
    cleaned = []

    async def main():
        async with Lock(client, path).hold() as outer:
            with contextlib.suppress(Stopped):
                async with Lock(client, f"{path}-inner").hold() as inner:
                    try:
                        revoke(client, f"{path}-inner")
                        await asyncio.sleep(LIMIT_S)
                    finally:
                        revoke(client, path)
                        await until(outer.stopping.is_set)
                        await inner.to_thread(cleaned.append, "inner")
            cleaned.append("the outer work has continued")

    with pytest.raises(Stopped, match=f"{path}:"):
        asyncio.run(main())
    assert cleaned == ["inner"]


def test_the_block_waits_for_its_threads_and_raises_their_errors(client, path):
    def blocking(lease):
        assert not lease.stopping.wait(0.2)
        raise OSError

    async def main():
        async with Lock(client, path).hold() as lease:
            abandoned = asyncio.create_task(lease.to_thread(blocking, lease))
            await asyncio.sleep(0)
            abandoned.cancel()

    with pytest.raises(OSError):
        asyncio.run(main())


def test_waiters_that_give_up_share_one_watch(client, connect, path):
    with Lock(connect(), path).hold():
        for _ in range(5):
            with pytest.raises(NotAcquired), Lock(client, path).hold(timeout=0.1):
                pass
        assert all(len(watches) <= 1 for watches in list(client._data_watchers.values()))


def test_a_cancelled_waiter_leaves_no_znode(client, path):
    lock = Lock(client, path)

    async def main():
        async with lock.hold():
            waiter = asyncio.create_task(lock.hold().__aenter__())
            await until(lambda: len(contenders(client, path)) == 2)
            waiter.cancel()
            await until(lambda: len(contenders(client, path)) == 1)

    asyncio.run(main())


def test_a_free_lock_is_granted_by_its_create(client, path):
    with Lock(client, path).hold() as lease:
        assert lease.token == client.exists(f"{path}/{contenders(client, path)[0]}").czxid


def test_locks_of_one_client_share_a_heartbeat(client, path):
    Lock(client, path)
    before = set(threading.enumerate())
    for number in range(10):
        Lock(client, f"{path}/{number}")
    assert set(threading.enumerate()) <= before


def test_stopping_the_client_loses_the_lock_and_ends_the_election(client, path):
    lock, election = Lock(client, path), Election(client, f"{path}-election")
    with pytest.raises(LockLost), lock.hold() as lease:
        client.stop()
        assert lease.stopping.wait(LIMIT_S)
    with pytest.raises(ConnectionClosedError):
        election.run(print)
    assert not election.is_live
    client.start(LIMIT_S)
    with lock.hold(LIMIT_S):
        pass


def test_the_clients_login_acl_and_chroot_apply(ensemble, connect, path):
    acl = [make_digest_acl("user", "password", all=True)]
    root = connect(auth_data=[("digest", "user:password")])
    root.ensure_path(path)
    client = connect(ensemble.connect + path, auth_data=root.auth_data, default_acl=acl)
    with Lock(client, "/a/lock").hold():
        for node in ("/a/lock", f"/a/lock/{client.get_children('/a/lock')[0]}"):
            assert root.get_acls(path + node)[0] == acl


def test_shutdown_ends_a_campaign(client, path):
    standby, terms = Election(client, path), []

    def lead(_term):
        thread = threading.Thread(target=standby.run, args=(terms.append,))
        thread.start()
        asyncio.run(until(lambda: len(contenders(client, path)) == 2))
        standby.shutdown()
        thread.join(LIMIT_S)
        assert not thread.is_alive() and standby.is_live and not terms

    Election(client, path).run(lead)


@pytest.mark.parametrize("arguments", [{"path": "/"}, {"path": "a"}, {"path": "/a/"}, {"identity": "__REVOKE__"}])
def test_invalid_arguments_are_rejected(client, arguments):
    with pytest.raises(ValueError):
        Lock(client, **{"path": "/a", **arguments})


def test_the_fixture_injects_faults(connect):
    with Ensemble() as ensemble:
        link = ensemble.link()
        client = connect(link.connect)
        ensemble.restart(ensemble.kill_leader())
        link.freeze()
        link.heal()
        with pytest.raises(LockLost), Lock(client, "/lock").hold() as lease:
            while not (session := client.client_id):
                time.sleep(0.01)
            ensemble.expire(session[0])
            assert lease.stopping.wait(LIMIT_S)
