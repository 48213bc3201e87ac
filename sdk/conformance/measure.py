#!/usr/bin/env python3
"""Compares each library with its client's own lock, on three local servers: latency alone, and handovers among four."""

import argparse
import contextlib
import statistics
import subprocess

from holders import command
from quorate_locks.testing import Ensemble

RUN_MS = 1000


@contextlib.contextmanager
def contenders(language, connect, count, options):
    path = f"/{language}-{count}-{len(options)}"
    with contextlib.ExitStack() as stack:
        processes = []
        for number in range(count):
            words = command(language, connect, path, f"holder-{number}", 10_000, "-", RUN_MS, options)
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
            processes.append(stack.enter_context(subprocess.Popen(words, text=True, bufsize=1, **pipes)))
        for process in processes:
            assert process.stdout.readline() == "ready\n"
        yield processes


def run(processes):
    """Returns acquisitions per second, and the first process's median time to acquire in milliseconds."""
    for process in processes:
        print("run", file=process.stdin)
    results = [process.stdout.readline().split() for process in processes]
    return sum(int(it[1]) for it in results) * 1000 / RUN_MS, int(results[0][2]) / 1000


def summary(values, digits):
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f} to {max(values):.{digits}f})"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("language", choices=["python", "go", "java"])
    parser.add_argument("--server", help="HOST:PORT of a running server, instead of three new ones")
    parser.add_argument("--warm-up", type=int, default=5, help="runs that are discarded")
    parser.add_argument("--runs", type=int, default=7)
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        # One server for all clients, so that both locks take the same route.
        connect = arguments.server or stack.enter_context(Ensemble()).connect.split(",")[0]
        for count in (1, 4):
            with (
                contenders(arguments.language, connect, count, ["measure"]) as library,
                contenders(arguments.language, connect, count, ["measure", "plain"]) as plain,
            ):
                pairs = [(run(library), run(plain)) for _ in range(arguments.warm_up + arguments.runs)]
            for name, runs in zip(("library", "plain"), zip(*pairs[arguments.warm_up :], strict=True), strict=True):
                rates, waits = zip(*runs, strict=True)
                if count == 1:
                    cycles = [1000 / it for it in rates]
                    print(f"{name}: acquire {summary(waits, 2)} ms, with release {summary(cycles, 2)} ms")
                else:
                    print(f"{name}: {summary(rates, 0)} handovers per second")


if __name__ == "__main__":
    main()
