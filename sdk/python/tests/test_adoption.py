"""Paths that other libraries use, and the clients that real programs pass."""

import asyncio
import functools
import re
import shlex
import subprocess
import sys
import threading

import pytest
from kazoo.exceptions import ConnectionLoss, NoAuthError
from kazoo.security import make_acl
from quorate_locks import Election, IncompatiblePath, Leader, Lock, LockLost, UnusableClient
from support import LIMIT_S, configured_server, contenders, logged, occupy, take, wait_for_children, wait_until

HASH = "d41d8cd98f00b204e98009" + "0" * 10
CURATOR = "_c_08fab4cc-d29a-44d7-968b-8433dc3bd4fc-"


@pytest.mark.parametrize(
    ("kind", "naming", "pattern", "other", "warns"),
    [
        (Lock, None, "lock-", f"{CURATOR}lock-", False),
        (Lock, None, "lock-", f"{HASH}__lock__", False),
        (Lock, "curator", "lock-", f"{HASH}__lock__", True),
        (Lock, "kazoo", "__lock__", f"_c_{HASH}-lock-", False),
        (Lock, "kazoo", "__lock__", f"{CURATOR}lock-", True),
        (Lock, "java-recipe", "x--?[0-9]+-", "x-7-", False),
        (Election, None, "latch-0{10}-lock-", f"{CURATOR}latch-", False),
        (Election, None, "latch-0{10}-lock-", f"{CURATOR}lock-", False),
        (Election, "latch", "latch-", f"{CURATOR}lock-", True),
        (Election, "latch", "latch-", f"_c_{HASH}-lock-", True),
        (Election, "selector", "lock-", f"{CURATOR}lock-", False),
        (Election, "kazoo", "__lock__", f"{CURATOR}latch-", True),
    ],
)
def test_only_a_naming_that_a_contender_ignores_is_warned_of(
    client, spawn, caplog, kind, naming, pattern, other, warns
):
    path = client.create("/naming", sequence=True)
    gate, recipe = occupy(client, path, other), kind(client, path, naming=naming)
    work = spawn(take, recipe) if kind is Lock else spawn(recipe.run, id)
    wait_for_children(client, path, 2)
    assert re.fullmatch(f"_c_[0-9a-f]{{32}}-{pattern}0000000001", contenders(client, path)[1])
    assert len(client.get_children(path)) == (2 if naming else 3)
    client.delete(gate)
    work.result(LIMIT_S)
    assert [f"naming={naming!r}" in it for it in logged(caplog, path)] == [True] * warns


def test_a_holder_warns_when_plain_kazoo_enters(client, path, caplog):
    with Lock(client, path, naming="curator").hold(), client.Lock(path):
        wait_until(lambda: logged(caplog, "naming='curator'"))


@pytest.mark.parametrize("naming", [None, "kazoo"])
def test_plain_kazoo_waits_for_a_lock_and_for_a_leader(client, path, naming):
    tries = []
    with Lock(client, path, naming=naming).hold():
        tries.append(client.Lock(path).acquire(blocking=False))
    other = f"{path}-election"
    Election(client, other, naming=naming).run(lambda _: tries.append(client.Lock(other).acquire(blocking=False)))
    assert tries == [False, False] and not client.get_children(path) + client.get_children(other)


def test_a_candidate_joins_again_if_a_latch_would_misplace_it(client, path, spawn):
    election = Election(client, path)
    election.run(id)
    latch = occupy(client, path, f"{CURATOR}latch-")
    candidate = spawn(election.run, id)
    wait_until(lambda: any(f"-latch-{latch[-10:]}-lock-" in it for it in contenders(client, path)))
    client.delete(latch)
    candidate.result(LIMIT_S)
    # The last key now exceeds every number.
    client.delete(path)
    client.create(path)
    names = []
    election.run(lambda _: names.extend(contenders(client, path)))
    assert [it[35:] for it in names] == ["-latch-0000000000-lock-0000000002"]


@pytest.mark.parametrize("ending", ["-lock-", "-kazoo-"])
def test_a_waiter_joins_again_and_a_holder_stops_if_one_znode_of_its_pair_is_deleted(client, path, spawn, ending):
    def delete_one():
        [name] = [it for it in client.get_children(path) if it.startswith("_c_") and ending in it]
        client.delete(f"{path}/{name}")

    def hold():
        with Lock(client, path).hold() as lease:
            assert len(client.get_children(path)) == 2
            delete_one()
            signals.append(lease.stopping.wait(LIMIT_S))

    gate, signals = occupy(client, path), []
    holder = spawn(hold)
    wait_until(lambda: client._data_watchers.get(gate))
    delete_one()
    client.delete(gate)
    assert type(holder.exception(LIMIT_S)) is LockLost and signals == [True]
    wait_for_children(client, path, 0)


def test_a_pair_whose_response_is_lost_is_found(client, path, monkeypatch):
    async def lose_response(transaction):
        monkeypatch.undo()
        await transaction
        raise ConnectionLoss

    take(Lock(client, path))
    monkeypatch.setattr("quorate_locks._place.outcome", lose_response)
    take(Lock(client, path))
    stat = client.exists(path)
    assert (stat.cversion, stat.numChildren) == (8, 0)


@pytest.mark.parametrize(
    "options",
    [{"naming": "latch"}, {"naming": "curator", "kazoo_names": True}, {"naming": "kazoo", "delete_when_idle": True}],
)
def test_conflicting_options_are_rejected(client, options):
    with pytest.raises(ValueError):
        Lock(client, "/a", **options)


def test_unknown_data_stays_until_it_is_cleared(client):
    path = client.create("/it's a $lock", b"10.0.0.7")
    before = client.get(path)
    with pytest.raises(IncompatiblePath) as raised:
        take(Lock(client, path))
    assert shlex.split(str(raised.value).split("`")[1]) == ["quorate", "set", path, ""]
    assert client.get(path) == before
    client.set(path, b"")
    assert take(Lock(client, path))


@pytest.mark.parametrize("is_container", [False, True])
def test_a_hash_is_a_semaphores_holder_only_if_it_is_ephemeral(client, path, is_container):
    with Lock(client, f"{path}/{HASH}", delete_when_idle=is_container).hold():
        assert take(Lock(client, path), 0)
    client.create(f"{path}/{'a' * 32}", ephemeral=True)
    with pytest.raises(IncompatiblePath):
        take(Lock(client, path))


@pytest.fixture
def eager_server():
    """A server that deletes empty containers without the usual minute's delay."""
    with configured_server("znode.container.checkIntervalMs=100") as server:
        yield server.connect


def test_an_idle_lock_is_deleted_on_request_and_its_token_keeps_increasing(eager_server, connect, path):
    client = connect(eager_server)
    take(Lock(client, f"{path}/kept"))
    lock = Lock(client, f"{path}/order", delete_when_idle=True)
    token = take(lock)
    wait_until(lambda: client.get_children(path) == ["kept"])
    assert take(lock) > token


def test_any_client_can_ask_who_leads(client, connect, path):
    observer = Election(connect(), path)
    assert observer.leader() is None and not client.exists(path)

    def lead(term):
        assert observer.leader() == asyncio.run(observer.leader_async()) == Leader("me", term.token)

    Election(client, path, identity="me").run(lead)
    assert observer.leader() is None
    occupy(client, path, f"{CURATOR}latch-")
    assert observer.leader() == Leader("other", None)


@pytest.mark.filterwarnings("ignore:No chroot")
def test_a_missing_chroot_is_an_error_unless_kazoo_would_create_it(ensemble, connect, path):
    with pytest.raises(UnusableClient, match=f"{path}/app"):
        take(Lock(connect(f"{ensemble.connect}{path}/app"), "/locks/a"), LIMIT_S)
    assert take(Lock(connect(ensemble.connect + path), "/locks/a"))


@pytest.mark.parametrize("child", ["a", "a/b"])
def test_a_parent_that_forbids_the_lock_is_an_error(client, child):
    parent = client.create("/read-only", acl=[make_acl("world", "anyone", read=True)], sequence=True)
    with pytest.raises(NoAuthError):
        take(Lock(client, f"{parent}/{child}"), LIMIT_S)


@pytest.mark.parametrize("library", ["gevent", "eventlet"])
def test_a_green_handler_is_rejected_unless_threads_are_patched(client, path, monkeypatch, library):
    client.handler.name = f"sequential_{library}_handler"
    with pytest.raises(UnusableClient, match=library):
        take(Lock(client, path))
    monkeypatch.setattr(threading, "get_ident", functools.partial(threading.get_ident))
    monkeypatch.delattr("queue.SimpleQueue")  # It would block eventlet's hub.
    assert take(Lock(client, path))


FORK = """
import os, signal, sys
from kazoo.client import KazooClient
from quorate_locks import Lock, UnusableClient, _runtime

started, unstarted = KazooClient(sys.argv[1], timeout=40), KazooClient(sys.argv[1], timeout=40)
started.start(60)
inherited, early = Lock(started, "/fork/parent"), Lock(unstarted, "/fork/child")
with inherited.hold(), _runtime._mutexes[os.getpid()]:
    if os.fork():
        os._exit(os.wait()[1] != 0)
    signal.alarm(50)
    unstarted.start(60)
    with early.hold():
        pass
try:
    inherited.hold().__enter__()
except UnusableClient:
    os._exit(0)
os._exit(1)
"""


def test_a_forked_child_can_use_only_a_client_that_it_has_started(ensemble):
    subprocess.run([sys.executable, "-c", FORK, ensemble.connect], check=True, timeout=2 * LIMIT_S)
