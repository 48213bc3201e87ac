"""Leaving a silent server, and the situations in which the client must stay."""

import asyncio
import contextlib
import socket
import threading
from types import SimpleNamespace

import pytest
from quorate_locks import Lock, Stopped, _silence
from quorate_locks._resolver import Server
from quorate_locks._runtime import Runtime
from quorate_locks._silence import Round
from support import LIMIT_S, logged, take, wait_until


@pytest.mark.parametrize(
    ("reply", "is_current", "is_only", "answer"),
    [
        (b"Mode: follower", True, False, "current"),
        (b"Mode: follower", False, False, "other"),
        (b"Mode: follower", False, True, "other"),
        (b"Mode: standalone", False, True, "current"),
        (b"Mode: follower\nWrites: slow\n", False, True, "current"),
        (b"Mode: follower\nWrites: slow\n", False, False, "other"),
        (b"", True, False, "current"),
        (b"", False, False, None),
        (b"", False, True, None),
        (b"It is not currently serving requests", True, False, None),
        (b"It is not currently serving requests", False, False, None),
    ],
)
def test_a_probes_reply_is_classified(client, spawn, reply, is_current, is_only, answer):
    probes, failover = Round(), Runtime.of(client, "/").failover
    with socket.create_server(("127.0.0.1", 0)) as listener:
        probe = spawn(failover._probe, probes, Server("", *listener.getsockname()), is_current, LIMIT_S, is_only)
        with listener.accept()[0] as link:
            link.recv(4)
            link.sendall(reply)
        probe.result(LIMIT_S)
    assert (probes.is_current_alive, bool(probes.other)) == (answer == "current", answer == "other")


@pytest.mark.parametrize(("moves", "count"), [(0, 3), (1, 4), (2, 3)])
def test_the_probes_of_one_address_alternate_in_number(monkeypatch, moves, count):
    started, server = [], Server("balancer", "127.0.0.1", 1)
    monkeypatch.setattr(_silence, "start_thread", lambda *arguments: started.append(arguments))
    failover = _silence.Failover(SimpleNamespace(servers=lambda: {server}), lambda: True)
    failover.silence.moves = moves
    failover._probe_all(Round(), server[1:], LIMIT_S)
    assert len(started) == count


def test_a_holder_moves_to_the_server_that_answers_unless_that_is_disabled(ensemble, connect, path, caplog, spawn):
    frozen, also_frozen = ensemble.link(), ensemble.link()
    hosts = f"{frozen.connect},{also_frozen.connect},{ensemble.connect}"
    # The shorter timeouts would make these two clients leave first.
    idle, disabled, client = (connect(hosts, timeout, randomize_hosts=False) for timeout in (12, 12, 20))
    states = []
    client.add_listener(states.append)
    take(Lock(idle, path))
    with Lock(client, path).hold() as lease:
        frozen.freeze()
        also_frozen.freeze()
        cancel = threading.Event()
        waiter = spawn(take, Lock(disabled, f"{path}-other", leave_silent_server=False), cancel=cancel)
        take(Lock(client, f"{path}-free"), 0)
        lease.check()
    cancel.set()
    waiter.exception(LIMIT_S)
    frozen.cut()
    also_frozen.cut()
    assert states == ["SUSPENDED", "CONNECTED"]
    assert len(logged(caplog, frozen.connect)) == 1 and not logged(caplog, also_frozen.connect)


def test_the_option_also_keeps_a_client_from_connect_in_its_handshake(ensemble, dial, path, caplog):
    first, frozen = ensemble.link(), ensemble.link()
    frozen.freeze()
    client = dial(f"{first.connect},{frozen.connect},{ensemble.connect}", timeout=10, randomize_hosts=False)
    states = []
    client.add_listener(states.append)
    with contextlib.suppress(Stopped), Lock(client, path, leave_silent_server=False, exit_on_overrun=False).hold():
        first.cut()
        wait_until(lambda: "CONNECTED" in states)
    frozen.cut()
    assert not logged(caplog, f"leaving the silent server {frozen.connect}")


def test_a_short_limit_takes_a_free_lock_beside_a_silent_server(ensemble, connect, path):
    link = ensemble.link()
    lock = Lock(connect(f"{link.connect},{ensemble.connect}", 16, randomize_hosts=False), path)
    token = take(lock)
    link.freeze()
    assert take(lock, 0.005) > token
    link.cut()


def test_a_connection_attempt_that_hangs_is_abandoned(ensemble, connect, path):
    link, finished = ensemble.link(), threading.Event()
    client = connect(f"{link.connect},127.0.0.1:1,{ensemble.connect}", 12, randomize_hosts=False)
    dial = client.handler.create_connection

    def drop_packets(address, **settings):
        if address[1] == 1:
            finished.wait(LIMIT_S)
            raise TimeoutError
        return dial(address, **settings)

    client.handler.create_connection = drop_packets
    with Lock(client, path).hold() as lease:
        link.cut()
        take(Lock(client, f"{path}-free"), 0)
        lease.check()
    finished.set()


def test_new_acquisitions_do_not_suppress_kazoos_ping(ensemble, connect, path):
    link = ensemble.link()
    client, numbers = connect(link.connect, 6), iter(range(LIMIT_S))
    take(Lock(client, path))
    link.freeze()

    async def acquire_until_disconnected():
        while client.connected:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(1), Lock(client, f"{path}/{next(numbers)}").hold():
                    pass

    asyncio.run(acquire_until_disconnected())
    link.cut()
