"""One test per fault of faults.py. availability.py describes the suite and its options."""

import argparse
import contextlib
import itertools
import shutil
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from availability import PARSER
from faults import FAULTS, Fault, Stage, asking
from holders import BUILD, IMPLEMENTATIONS
from hosts import REFUSE_NEW_CLIENTS, Host, filtered, leader_first, three_hosts
from kazoo.client import KazooClient
from relay import Relay
from servers import LIMIT_S
from users import Cell, Lock, User

from tests.support.fixtures import suite_options
from tests.support.product import QUORATE

PLACEMENTS = ["leader", "follower"]


def select_cells(fault: Fault, arguments: argparse.Namespace) -> list[Cell]:
    locks = {Lock("current", QUORATE): IMPLEMENTATIONS}
    if arguments.released:
        root, binary = arguments.released
        locks[Lock("released", binary, Path(root).resolve())] = [it for it in IMPLEMENTATIONS if it != "rust"]
    if arguments.plain:
        locks[Lock("plain", "")] = ["python", "go", "java"]
    implementations = [it for it in IMPLEMENTATIONS if it in arguments.only] or IMPLEMENTATIONS
    cells = itertools.starmap(Cell, itertools.product(implementations, locks, PLACEMENTS, fault.roles))
    return [it for it in cells if it.implementation in locks[it.lock]]


def place(users: list[User], hosts: list[Host], options: list[str]) -> None:
    """Starts the users. Each knows all servers, but only the intended one accepts its first connection."""
    for placement, host in zip(PLACEMENTS, hosts, strict=False):
        with filtered([it for it in hosts if it != host], REFUSE_NEW_CLIENTS), ThreadPoolExecutor(len(users)) as pool:
            list(pool.map(lambda it: it.start(options), [it for it in users if it.cell.placement == placement]))


def finish(holders: list[User], hosts: list[Host]) -> None:
    admin = KazooClient(leader_first(hosts)[0].address, timeout=40)
    admin.start(LIMIT_S)
    try:
        with ThreadPoolExecutor(len(holders)) as pool:
            list(pool.map(lambda it: it.finish(admin), holders))
    finally:
        admin.stop()
        admin.close()


def run(fault: Fault, directory: Path, arguments: argparse.Namespace) -> list[User]:
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    with three_hosts(directory, arguments.zookeeper) as hosts, contextlib.ExitStack() as stack:
        addresses = [it.address for it in hosts]
        routes = [addresses] if arguments.balanced else [[it] for it in addresses if fault.needs_relays]
        relays = [stack.enter_context(contextlib.closing(Relay(it))) for it in routes]
        connect = ",".join(it.address for it in relays or hosts)
        users = [User(it, connect, arguments.timeout, directory) for it in select_cells(fault, arguments)]
        for user in users:
            stack.callback(user.close)
        place(users, hosts, ["latch"] if fault.has_latch else [])
        holders = [it for it in users if it.cell.role == "hold"]
        askers = [it for it in users if it not in holders]
        if leader_first(hosts)[0] != hosts[0]:
            print(f"{directory.name}: the leader changed before the fault, so the placements differ from their names")
        with asking(askers):
            fault.inject(Stage(hosts, relays, holders, arguments.timeout))
            # Every lease and session that was last confirmed before this point ends, even if expiry is a tick late.
            time.sleep(arguments.timeout + 2)
        finish(holders, hosts)
    return users


def outcome(user: User) -> str:
    if user.failures:
        return ", ".join(f"**{it.partition(':')[0]}**" for it in user.failures)
    return "kept" if user.cell.role == "hold" else f"{max(user.waits_s):.1f} s"


def report(name: str, users: list[User]) -> None:
    columns = dict.fromkeys(f"On the {it.cell.placement}: {it.cell.role}" for it in users)
    print(f"\n| {name} | {' | '.join(columns)} |\n|{' --- |' * (len(columns) + 1)}")
    for row, group in itertools.groupby(users, lambda it: f"{it.cell.implementation}, {it.cell.lock.name}"):
        print(f"| {row} | {' | '.join(map(outcome, group))} |")
    print()
    for user in users:
        for failure in user.failures:
            print(f"- {user.cell}: {failure}")
    sys.stdout.flush()


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    only = suite_options(metafunc.config, PARSER).only
    metafunc.parametrize("name", [it for it in FAULTS if it in only] or list(FAULTS))


@pytest.mark.timeout(3600)
def test_fault(name: str, request: pytest.FixtureRequest) -> None:
    arguments = suite_options(request.config, PARSER)
    directory = BUILD / ("availability" + "-balanced" * arguments.balanced + "-zookeeper" * arguments.zookeeper)
    users = run(FAULTS[name], directory / name, arguments)
    report(name, users)
    print(f"Times are the longest that taking and releasing a free lock took. Logs are in {directory / name}.")
    request.node.user_properties += [(it.cell.lock.name, not it.failures) for it in users]
    if not (arguments.balanced or arguments.zookeeper):
        assert not {str(it.cell): it.failures for it in users if it.failures and it.cell.lock.name == "current"}
