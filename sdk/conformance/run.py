#!/usr/bin/env python3
"""Runs the conformance suite. `.ci/suite conformance` builds the drivers first."""

import argparse
import contextlib
import functools
import logging
import resource
import shutil
import sys
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor

from cells import CELLS, leader_kill
from holders import BUILD, IMPLEMENTATIONS, Cell
from kazoo.client import KazooClient
from servers import LIMIT_S, Quorate, ZooKeeper


def run_cell(servers, admin, directory, name, scenario, implementation):
    cell = Cell(servers, admin, implementation, name, directory)
    try:
        scenario(cell)
    except Exception:  # noqa: BLE001 - one failure must not hide the others
        print(f"FAILED {name}: see {cell.directory}\n{traceback.format_exc()}", flush=True)
        return False
    finally:
        cell.close()
    print(f"ok     {name}", flush=True)
    return True


@contextlib.contextmanager
def ensemble(kind, directory):
    """Starts servers, and yields them with a function that runs a cell on them."""
    directory.mkdir(parents=True)
    with contextlib.closing(kind(directory)) as servers:
        admin = KazooClient(",".join(servers.addresses), timeout=40)
        admin.start(LIMIT_S)
        try:
            yield servers, functools.partial(run_cell, servers, admin, directory)
        finally:
            admin.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("filters", nargs="*", help="run only the cells whose names contain one of these")
    parser.add_argument("--zookeeper", action="store_true", help="use Apache ZooKeeper instead of Quorate")
    parser.add_argument("--jobs", type=int, default=40, help="how many cells run concurrently")
    arguments = parser.parse_args()

    def select(cells):
        named = [(f"{scenario.__name__}-{it}", scenario, it) for scenario, it in cells]
        return [it for it in named if any(word in it[0] for word in arguments.filters or [""])]

    logging.getLogger("kazoo").setLevel(logging.ERROR)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(files_max, 8192), files_max))
    directory = BUILD / ("zookeeper" if arguments.zookeeper else "quorate")
    shutil.rmtree(directory, ignore_errors=True)
    kind = ZooKeeper if arguments.zookeeper else Quorate
    kills = select((leader_kill, it) for it in IMPLEMENTATIONS)
    with (
        ensemble(kind, directory / "cells") as (_, run),
        # One kill serves all implementations, on servers that no other cell uses.
        ensemble(kind, directory / "kill") as (doomed, run_with_kill),
        ThreadPoolExecutor(max(arguments.jobs, len(kills))) as pool,
    ):
        scenario = functools.partial(leader_kill, barrier=threading.Barrier(len(kills) or 1, doomed.kill_leader))
        cells = [pool.submit(run_with_kill, name, scenario, it) for name, _, it in kills]
        cells += [pool.submit(run, *it) for it in select(CELLS)]
        results = [it.result() for it in cells]
    print(f"{sum(results)} passed, {len(results) - sum(results)} failed")
    return 0 if results and all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
