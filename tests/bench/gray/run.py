#!/usr/bin/env python3
"""Measures Quorate, etcd and ZooKeeper with slow disks and with slow or faulty links, and prints a Markdown table.

Each cell is a median with its range. `inf` means that the system did not recover within a minute. Everything runs in
network namespaces without a route to the outside. Needs root, iproute2, strace, OpenSSL, Java and /dev/net/tun.
"""

import argparse
import json
import math
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from ensemble import Ensemble, Programs
from scenes import Figures, all_scenes

SYSTEMS = ["quorate", "etcd", "zookeeper"]
# This scene uses all CPUs and measures no time, so it runs after the others.
BUSY_SCENE = "damage"
# All processes of a run end with it.
NAMESPACES = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]

# A scene, a system and the number of the round.
Run = tuple[str, str, int]


def summary(values: list[float]) -> str:
    def number(value: float) -> str:
        return f"{value:.1f}" if isinstance(value, float) else f"{value:,}"

    if not values:
        return ""
    low, middle, high = (number(it) for it in [min(values), statistics.median_low(values), max(values)])
    return middle if low == high else f"{middle} ({low} to {high})"


def run_here(given: argparse.Namespace) -> None:
    """Runs one scene in this process's namespaces, and prints its figures as JSON."""
    scene, system = given.inner_run
    programs = Programs(given.quorate.resolve(), given.etcd_tools.resolve(), given.zookeeper_classpath)
    directory = Path(tempfile.mkdtemp(prefix=f"quorate-gray-{scene}-{system}-"))
    ensemble = Ensemble(system, programs, directory)
    try:
        print(json.dumps(all_scenes(given.damaged_packets)[scene](ensemble)))
    except BaseException:
        print(f"the logs are in {directory}", file=sys.stderr)
        raise
    finally:
        ensemble.close()
    if not given.keep:
        shutil.rmtree(directory)


def run_in_namespaces(run: Run) -> Figures | None:
    """Returns None if the run has failed."""
    scene, system, _ = run
    since = time.monotonic()
    command = [*NAMESPACES, sys.executable, *sys.argv, "--inner-run", scene, system]
    done = subprocess.run(command, stdout=subprocess.PIPE, check=False)
    figures = None if done.returncode else json.loads(done.stdout)
    if figures != {}:
        print(f"{scene}, {system}, {time.monotonic() - since:.0f} s: {figures or 'failed'}", file=sys.stderr)
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scenes", nargs="*", help="run only the scenes with these prefixes")
    parser.add_argument("--quorate", type=Path, default=Path("target/dist/quorate"))
    parser.add_argument("--etcd-tools", type=Path, required=True, help="the directory of etcd and etcdctl")
    parser.add_argument("--zookeeper-classpath", default="/usr/share/java/zookeeper.jar")
    parser.add_argument("--system", action="append", choices=SYSTEMS, help="run only this system; repeatable")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--jobs", type=int, default=3, help="run N ensembles concurrently; most scenes mostly wait")
    parser.add_argument("--damaged-packets", type=int, default=10_000)
    parser.add_argument("--keep", action="store_true", help="keep the logs and data of successful runs too")
    parser.add_argument("--samples", type=Path, help="also append every measurement to this file, as a line of JSON")
    parser.add_argument("--inner-run", nargs=2, help=argparse.SUPPRESS)
    given = parser.parse_args()
    if given.inner_run:
        return run_here(given)
    names = list(all_scenes(given.damaged_packets))
    chosen = [name for name in names if name.startswith(tuple(given.scenes or [""]))]
    if not chosen:
        parser.error(f"no such scene; the scenes are {', '.join(names)}")

    systems = given.system or SYSTEMS
    runs = [(scene, system, number) for scene in chosen for number in range(given.rounds) for system in systems]
    results: dict[Run, Figures | None] = {}
    with ThreadPoolExecutor(given.jobs) as pool:
        for is_busy in [False, True]:
            batch = [run for run in runs if (run[0] == BUSY_SCENE) == is_busy]
            results.update(zip(batch, pool.map(run_in_namespaces, batch), strict=True))
    rows: dict[str, dict[str, list[float]]] = {}
    for run in runs:
        for row, value in (results[run] or {}).items():
            rows.setdefault(row, {}).setdefault(run[1], []).append(value)
            if given.samples:
                sample = {"system": run[1], "figure": row, "value": value if math.isfinite(value) else None}
                with given.samples.open("a") as file:
                    print(json.dumps(sample), file=file)
    print(f"| Situation | {' | '.join(systems)} |\n|{' --- |' * (len(systems) + 1)}")
    for row, values in rows.items():
        print(f"| {row} | {' | '.join(summary(values.get(it, [])) for it in systems)} |")
    if failed := [f"{scene} with {system}" for (scene, system, _), figures in results.items() if figures is None]:
        sys.exit(f"the table lacks these failed runs: {', '.join(failed)}")


if __name__ == "__main__":
    main()
