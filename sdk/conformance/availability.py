#!/usr/bin/env python3
"""Checks that holders keep working and that free locks are granted, and prints a Markdown table for each fault.

Each fault hits one new ensemble, to which all implementations are connected. `.ci/suite availability` builds the
drivers first.
"""

import argparse
import contextlib
import itertools
import logging
import os
import shutil
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from faults import FAULTS, Fault, Stage, asking
from holders import BUILD, IMPLEMENTATIONS
from hosts import REFUSE_NEW_CLIENTS, Host, filtered, leader_first, three_hosts
from kazoo.client import KazooClient
from relay import Relay
from servers import LIMIT_S
from users import Cell, Lock, User

PLACEMENTS = ["leader", "follower"]


def select_cells(fault: Fault, arguments: argparse.Namespace) -> list[Cell]:
    locks = {Lock("current", os.environ["QUORATE_BIN"]): IMPLEMENTATIONS}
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


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("only", nargs="*", help=f"any of {', '.join([*FAULTS, *IMPLEMENTATIONS])}; the default is all")
    parser.add_argument("--timeout", type=int, default=10, help="the session timeout in seconds, at most 40")
    parser.add_argument("--jobs", type=int, default=1, help="how many faults run concurrently")
    parser.add_argument("--plain", action="store_true", help="also report each client's own lock")
    parser.add_argument("--released", nargs=2, metavar=("CHECKOUT", "BINARY"), help="also report a release's locks")
    parser.add_argument("--balanced", action="store_true", help="only report, with one load-balanced address")
    parser.add_argument("--zookeeper", action="store_true", help="only report, with Apache ZooKeeper")
    arguments = parser.parse_intermixed_args()
    if unknown := set(arguments.only) - {*FAULTS, *IMPLEMENTATIONS}:
        parser.error(f"not a fault or implementation: {', '.join(unknown)}")
    logging.getLogger("kazoo").setLevel(logging.ERROR)
    directory = BUILD / ("availability" + "-balanced" * arguments.balanced + "-zookeeper" * arguments.zookeeper)
    names = [it for it in FAULTS if it in arguments.only] or FAULTS
    users, is_complete = [], True
    pool = ThreadPoolExecutor(arguments.jobs)
    try:
        for name, result in [(it, pool.submit(run, FAULTS[it], directory / it, arguments)) for it in names]:
            if error := result.exception():
                print(f"FAILED to run {name}:\n{''.join(traceback.format_exception(error))}", flush=True)
                is_complete = False
            else:
                report(name, result.result())
                users += result.result()
    finally:
        pool.shutdown(cancel_futures=True)
    print(f"\nTimes are the longest that taking and releasing a free lock took. Logs are in {directory}.")
    for lock in dict.fromkeys(it.cell.lock for it in users):
        results = [not it.failures for it in users if it.cell.lock == lock]
        print(f"{lock.name}: {sum(results)} passed, {len(results) - sum(results)} failed")
    has_failed = any(it.failures for it in users if it.cell.lock.name == "current")
    return int(not is_complete or has_failed and not (arguments.balanced or arguments.zookeeper))


if __name__ == "__main__":
    sys.exit(main())
