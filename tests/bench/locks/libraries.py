#!/usr/bin/env python3
"""Compares the Python, Go and Java locks with their clients' plain locks at two sizes, and prints JSON samples.

The drivers and the method are those of sdk/conformance/measure.py, whose requirements apply. Standard error shows
the medians, as rows of its table.
"""

import argparse
import itertools
import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial, update_wrapper
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.path += [str(ROOT), str(ROOT / "sdk/conformance")]
from clients import Client  # noqa: E402
from measure import LANGUAGES, LOCKS, LOGS, METRICS, RUN_MS, Metric, compare, table_rows  # noqa: E402
from quorate_locks.testing import Ensemble  # noqa: E402
from servers import mode, wait_until  # noqa: E402

from tests.support.product import QUORATE, use_known_environment  # noqa: E402

ORDER_NUMBERS = itertools.count()


def handovers(clients: list[Client], path: str, limit_s: float) -> list[float]:
    with ThreadPoolExecutor(len(clients)) as pool:
        return [sum(pool.map(lambda it: it.run("cycle", path, RUN_MS, limit_s)[0], clients)) * 1000 / RUN_MS]


def with_processes(count: int) -> Metric:
    return Metric(handovers, [f"Handovers per second, {count} processes"], digits=0, jvm_warm_up=20, processes=count)


def orders(count: int, clients: list[Client], path: str, limit_s: float) -> list[float]:
    begun = time.monotonic()
    for number in itertools.islice(ORDER_NUMBERS, count):
        clients[0].run("take", f"{path}/{number}", -1, limit_s)
    return [(time.monotonic() - begun) * 1000 / count]


def with_orders(count: int) -> Metric:
    row = f"Time per lock, for {count} orders (ms)"
    return METRICS["free"]._replace(run=update_wrapper(partial(orders, count), orders), rows=[row])


FIGURES = {
    **{f"handovers, {it}: ops/s": with_processes(it) for it in [2, 8]},
    **{f"orders, {it}: ms": with_orders(it) for it in [20, 200]},
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--language", action="append", choices=LANGUAGES, help="repeatable; the default is all")
    parser.add_argument("--warm-up", type=int, help="runs that are discarded; the default is highest for Java")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--limit", type=float, default=60, help="seconds after which a run has failed")
    arguments = parser.parse_args()
    use_known_environment()
    LOGS.mkdir(parents=True, exist_ok=True)
    with Ensemble(binary=QUORATE) as ensemble:
        addresses = ensemble.connect.split(",")
        server = wait_until(lambda: [it for it in addresses if mode(it) == "follower"], "a follower")[0]
        for (figure, metric), language in itertools.product(FIGURES.items(), arguments.language or LANGUAGES):
            runs = compare(metric, language, server, arguments)
            print(*table_rows(metric, language, runs), sep="\n", file=sys.stderr)
            for lock in LOCKS:
                for [value] in runs.get(lock, [[None]]):
                    print(json.dumps({"system": lock, "figure": f"{language} {figure}", "value": value}), flush=True)


main()
