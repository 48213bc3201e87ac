#!/usr/bin/env python3
"""Measures how long `quorate dev` takes from its start to its JSON description: tests/bench/startup/run.py BINARY

The data is in the temporary directory, so the result includes that disk's syncs.
"""

import argparse
import json
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

FLAGS = ["dev", "--client-port", "0", "--etcd-port", "0", "--json", "--control", "--exit-with-parent"]


def start(binary: str, servers: int) -> tuple[subprocess.Popen[bytes], float]:
    begun = time.monotonic()
    process = subprocess.Popen([binary, *FLAGS, "--servers", str(servers)], stdout=subprocess.PIPE)
    assert process.stdout is not None
    json.loads(process.stdout.readline())
    return process, (time.monotonic() - begun) * 1000


def measure(binary: str, servers: int, concurrent: int) -> list[float]:
    with ThreadPoolExecutor(concurrent) as pool:
        started = list(pool.map(start, [binary] * concurrent, [servers] * concurrent))
    for process, _ in started:
        process.terminate()
        process.communicate()
    return [elapsed_ms for _, elapsed_ms in started]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    binary = parser.parse_args().binary
    for servers, concurrent, rounds in [(1, 1, 21), (3, 1, 11), (1, 20, 3)]:
        times = [elapsed for _ in range(rounds) for elapsed in measure(binary, servers, concurrent)]
        print(
            f"--servers {servers}, {concurrent} at a time: median {statistics.median(times):.0f} ms, "
            f"{min(times):.0f} to {max(times):.0f} ms in {len(times)} starts"
        )


if __name__ == "__main__":
    main()
