"""What a holder must survive, and what must not keep a free lock from being granted: rules 7 and 8 of the contract.

A failed server stays down, so only the clients can end their outage.
"""

import contextlib
import signal
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from clients import Failure
from hosts import DROP_ALL, DROP_CLIENTS, Host, filtered, leader_first
from relay import Relay
from servers import LIMIT_S
from users import User

HEALTH_CHECK_S = 2


class Stage(NamedTuple):
    # The servers that have not failed. Initially, users are connected to the first two: the leader and a follower.
    hosts: list[Host]
    relays: list[Relay]
    holders: list[User]
    timeout_s: int


class Fault(NamedTuple):
    inject: Callable[[Stage], None]
    roles: tuple[str, ...] = ("hold", "try", "wait")
    # Java's holders also lead a Curator `LeaderLatch` on the same client.
    has_latch: bool = False
    needs_relays: bool = False


def one_server(index: int, fail: Callable[[Host], None]) -> Fault:
    def inject(stage: Stage) -> None:
        host = stage.hosts.pop(index)
        fail(host)
        # A load balancer stops sending new connections there, and leaves the established ones alone.
        for relay in stage.relays:
            time.sleep(HEALTH_CHECK_S)
            relay.servers = [it for it in relay.servers if it != host.address]

    return Fault(inject)


def freeze(host: Host) -> None:
    host.process.send_signal(signal.SIGSTOP)


def drop(host: Host) -> None:
    host.filter(DROP_ALL)


def rolling_restart(stage: Stage) -> None:
    for host in stage.hosts:
        host.stop()
        host.start()
        leader_first(stage.hosts)
        # Like an operator, give the clients time to reconnect.
        time.sleep(stage.timeout_s / 2)


def blip(stage: Stage) -> None:
    with filtered(stage.hosts, DROP_CLIENTS):
        time.sleep(2)


def crowd(stage: Stage) -> None:
    """Each holder's process in turn has 1,000 waiters on another lock, and meanwhile tries free locks.

    The CLI has one contender per process, so its turn lasts through the crowds of all others.
    """
    with asking([it for it in stage.holders if it.cell.implementation == "cli"]):
        for holder in (it for it in stage.holders if it.cell.implementation != "cli"):
            with asking([holder]):
                try:
                    holder.client.run("crowd", f"{holder.path}-crowd", 1000, LIMIT_S)
                except Failure as failure:
                    holder.failures.append(f"crowd failed: {failure}")
                    holder.client.process.kill()


def pause(stage: Stage) -> None:
    """All servers pause for 3 s, several times, because the effect depends on when a heartbeat is due."""
    with staying_connected(stage.holders):
        for interval_s in (4, 4.5, 5):
            for host in stage.hosts:
                freeze(host)
            time.sleep(3)
            for host in stage.hosts:
                host.process.send_signal(signal.SIGCONT)
            time.sleep(interval_s)


def equally_slow(stage: Stage) -> None:
    """Slow enough that clients probe the servers, and fast enough to confirm a lease in time."""
    with staying_connected(stage.holders):
        for relay in stage.relays:
            relay.round_trip_s = stage.timeout_s / 7
        time.sleep(2 * stage.timeout_s)
        for relay in stage.relays:
            relay.round_trip_s = 0


@contextlib.contextmanager
def staying_connected(holders: list[User]) -> Iterator[None]:
    before = {it: it.connections() for it in holders}
    yield
    for holder in holders:
        if not before[holder] & holder.connections():
            holder.failures.append("reconnected: no other server was better")


@contextlib.contextmanager
def asking(users: list[User]) -> Iterator[None]:
    done = threading.Event()
    with ThreadPoolExecutor(len(users) or 1) as pool:
        results = pool.map(lambda it: it.ask_until(done), users)
        try:
            yield
        finally:
            done.set()
        list(results)


FAULTS = {
    "killed-leader": one_server(0, Host.kill),
    "killed-follower": one_server(1, Host.kill),
    "frozen-leader": one_server(0, freeze),
    "frozen-follower": one_server(1, freeze),
    "dropping-leader": one_server(0, drop),
    "dropping-follower": one_server(1, drop),
    "rolling-restart": Fault(rolling_restart),
    "blip": Fault(blip),
    "crowd": Fault(crowd, roles=("hold",)),
    "pause": Fault(pause, has_latch=True),
    "equally-slow": Fault(equally_slow, has_latch=True, needs_relays=True),
}
