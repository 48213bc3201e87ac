"""The requests and round trips of an acquisition."""

import json
import os
from collections.abc import Callable

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl
from quorate_locks import IncompatiblePath, Lock, NotAcquired
from quorate_locks._layout import tag_of_identity
from support import LIMIT_S, contenders, occupy, record, take, wait_for_children, wait_until

LIST, READ, MULTI = "GetChildren2", "GetData", "Transaction"


@pytest.fixture(autouse=True)
def brief_work(monkeypatch: pytest.MonkeyPatch) -> None:
    """A slow machine must not add the requests of long work."""
    monkeypatch.setattr("quorate_locks._contender._BRIEF_S", LIMIT_S)


def observe(client: KazooClient, path: str, before: Callable[[list[str]], object] = len) -> list[str]:
    """Returns a list that receives the kinds of the requests under `path`."""
    sent, send = [], client._call

    def call(request: object, result: object) -> object:
        if getattr(request, "operations", [request])[0].path.startswith(path):
            before([*sent, type(request).__name__])
            sent.append(type(request).__name__)
        return send(request, result)

    client._call = lambda request, result: (call if request.type > 0 else send)(request, result)
    return sent


def queue_successor(client: KazooClient, path: str) -> str:
    name = f"_c_{tag_of_identity('next')}{os.urandom(8).hex()}-lock-"
    return client.create(f"{path}/{name}", b"next", ephemeral=True, sequence=True)


def test_a_lock_per_order_takes_two_round_trips(ensemble, connect, path, spawn):
    link = ensemble.link()
    client = connect(link.connect)
    first = take(Lock(client, f"{path}/1", delete_when_idle=True))
    sent = observe(client, path)
    link.freeze()
    second = spawn(take, Lock(client, f"{path}/2", delete_when_idle=True))
    try:
        wait_until(lambda: len(sent) == 4)
    finally:
        link.heal()
    assert second.result(LIMIT_S) > first
    assert sent == ["_CreateContainer", MULTI, LIST, READ, MULTI]


def test_a_short_lived_path_may_exist_already(client, path):
    client.create(f"{path}/data", b"precious", makepath=True)
    occupy(client, f"{path}/taken")
    client.create(f"{path}/free")
    client.set_acls(path, [make_acl("world", "anyone", read=True)])
    assert take(Lock(client, f"{path}/free", delete_when_idle=True))
    with pytest.raises(IncompatiblePath):
        take(Lock(client, f"{path}/data", delete_when_idle=True))
    wait_for_children(client, f"{path}/data", 0)
    assert client.get(f"{path}/data")[0] == b"precious"
    sent = observe(client, path)
    with pytest.raises(NotAcquired):
        take(Lock(client, f"{path}/taken", delete_when_idle=True), 0)
    assert set(sent) == {LIST, READ, "Sync"}


def test_a_handover_takes_six_requests(client, connect, path, spawn):
    other, lock = connect(), Lock(client, path)
    holder, sent = occupy(other, path), observe(client, path)
    # The first turn checks the path, and reads the successor's identity.
    for _ in range(2):
        sent.clear()
        waiter = spawn(take, lock)
        wait_until(lambda node=holder: client._data_watchers.get(node))
        successor = queue_successor(other, path)
        with other.transaction() as transaction:
            transaction.delete(holder)
            transaction.set_data(path, json.dumps({"recipe": "lock", "node": contenders(other, path)[1]}).encode())
        waiter.result(LIMIT_S)
        holder = successor
        assert holder.endswith(record(other, path)["node"])
    assert sent == [MULTI, LIST, READ, LIST, READ, MULTI]
    # A contender that has expected to wait reads the record after all, and still needs no write.
    other.delete(holder)
    other.set(path, b'{"recipe":"lock"}')
    client.sync(path)
    sent.clear()
    take(lock)
    assert sent == [MULTI, LIST, READ, MULTI]


def test_a_holder_that_writes_its_own_grant_finds_a_late_successor(client, connect, path):
    other = connect()
    other.create(path)
    observe(client, path, lambda sent: sent == [LIST, READ, MULTI, LIST, READ, LIST] and queue_successor(other, path))
    take(Lock(client, path))
    assert record(other, path)["holderIdentity"] == "next"
