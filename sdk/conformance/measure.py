#!/usr/bin/env python3
"""Compares each library with its client's plain lock in alternating runs, and prints a Markdown table.

Run `sdk/check drivers` first, and set QUORATE_BIN to an optimized server and PYTHONPATH to sdk/python/src.
"""

import argparse
import contextlib
import os
import statistics
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

sys.path.append(str(Path(__file__).resolve().parents[2]))
from clients import Client, Failure
from holders import BUILD, command
from quorate_locks.testing import Ensemble
from relay import Relay
from servers import mode, wait_until

from tests.support.product import QUORATE, use_known_environment

LANGUAGES = ["python", "go", "java"]
LOCKS = ["library", "plain"]
LOGS = BUILD / "measure"
RUN_MS = 1000


def free(clients: list[Client], path: str, limit_s: float) -> list[float]:
    return [clients[0].run("cycle", path, RUN_MS, limit_s)[1] / 1000]


def crowd(clients: list[Client], path: str, limit_s: float) -> list[float]:
    # Otherwise, every waiter would try to create the path.
    clients[0].run("take", path, -1, limit_s)
    return [it / 1e6 for it in clients[0].run("crowd", path, 1000, limit_s)]


class Metric(NamedTuple):
    run: Callable[[list[Client], str, float], list[float]]
    rows: list[str]
    digits: int
    jvm_warm_up: int
    warm_up: int = 1
    runs: int = 5
    processes: int = 1
    round_trip_s: float = 0


METRICS = {
    "free": Metric(free, ["Free lock at a 5 ms round trip (ms)"], digits=1, jvm_warm_up=8, round_trip_s=0.005),
    "crowd": Metric(
        crowd, ["1,000 waiters, time (s)", "1,000 waiters, CPU (s)"], digits=2, jvm_warm_up=3, warm_up=0, runs=3
    ),
}


def compare(metric: Metric, language: str, server: str, arguments: argparse.Namespace) -> dict[str, list[list[float]]]:
    """Returns the runs of each lock. A lock that fails is not run again, and is omitted."""
    default_warm_up = metric.jvm_warm_up if language == "java" else metric.warm_up
    warm_up = default_warm_up if arguments.warm_up is None else arguments.warm_up
    name = f"{metric.run.__name__}-{language}"
    with contextlib.ExitStack() as stack:
        relay = stack.enter_context(contextlib.closing(Relay([server])))
        connect = relay.address if metric.round_trip_s else server

        def start(lock: str, number: int) -> Client:
            words = command(language, connect, "/unused", lock, 30_000, "-", 0, ["measure", lock])
            client = stack.enter_context(contextlib.closing(Client(words, LOGS / f"{name}-{lock}-{number}.log")))
            client.expect("ready")
            return client

        clients = {lock: [start(lock, number) for number in range(metric.processes)] for lock in LOCKS}
        runs: dict[str, list[list[float]]] = {lock: [] for lock in LOCKS}
        for number in range(warm_up + (arguments.runs or metric.runs)):
            # Without latency, the warm-up has more iterations.
            relay.round_trip_s = metric.round_trip_s if number >= warm_up else 0
            for lock in sorted(runs, reverse=number % 2 == 1):
                try:
                    runs[lock].append(metric.run(clients[lock], f"/{name}-{lock}-{os.getpid()}", arguments.limit))
                except Failure as failure:
                    print(f"{LOGS}/{failure}", file=sys.stderr)
                    del runs[lock]
                    for client in clients[lock]:
                        client.close()
    return {lock: it[warm_up:] for lock, it in runs.items()}


def summary(values: list[float], digits: int) -> str:
    if not values:
        return "failed"
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f}–{max(values):.{digits}f})"


def table_rows(metric: Metric, language: str, runs: dict[str, list[list[float]]]) -> Iterator[str]:
    for index, row in enumerate(metric.rows):
        library, plain = ([it[index] for it in runs.get(lock, [])] for lock in LOCKS)
        ratio = f"{statistics.median(library) / statistics.median(plain):.2f}" if library and plain else ""
        figures = f"{summary(library, metric.digits)} | {summary(plain, metric.digits)} | {ratio}"
        yield f"| {row} | {language.title()} | {figures} |"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("only", nargs="*", help=f"any of {', '.join([*LANGUAGES, *METRICS])}; the default is all")
    parser.add_argument("--server", help="HOST:PORT of a running server, instead of a follower of three new ones")
    parser.add_argument("--warm-up", type=int, help="runs that are discarded; the default is highest for Java")
    parser.add_argument("--runs", type=int, help="the default is 5, and 3 for the crowd")
    parser.add_argument("--limit", type=float, default=60, help="seconds after which a run has failed")
    arguments = parser.parse_args()
    if unknown := set(arguments.only) - {*LANGUAGES, *METRICS}:
        parser.error(f"not a language or metric: {', '.join(unknown)}")
    use_known_environment()
    LOGS.mkdir(parents=True, exist_ok=True)
    has_failed = False
    with contextlib.ExitStack() as stack:
        # One server for all clients, so that both locks take the same route.
        if not (server := arguments.server):
            addresses = stack.enter_context(Ensemble(binary=QUORATE)).connect.split(",")
            server = wait_until(lambda: [it for it in addresses if mode(it) == "follower"], "a follower")[0]
        print("| Median (range) | Language | Library | Plain lock | Ratio |\n| --- | --- | ---: | ---: | ---: |")
        for metric in [METRICS[it] for it in METRICS if it in arguments.only] or METRICS.values():
            for language in [it for it in LANGUAGES if it in arguments.only] or LANGUAGES:
                runs = compare(metric, language, server, arguments)
                has_failed |= len(runs) < len(LOCKS)
                print(*table_rows(metric, language, runs), sep="\n", flush=True)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
