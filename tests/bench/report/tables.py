"""Turns the samples of a run into the tables of the manual and the README."""

import re
import statistics

from tests.bench.report.features import features
from tests.bench.report.parts import COMMAND_TRIALS, LANGUAGES, LIBRARY_TRIALS
from tests.bench.report.samples import Samples, number, spread, table

Run = dict[str, Samples]

# A column's title, the API that ends the name of its part, and its system.
COLUMNS = [
    ("Quorate", "zookeeper", "Quorate"),
    ("ZooKeeper", "zookeeper", "ZooKeeper"),
    ("Quorate, etcd API", "etcd", "Quorate"),
    ("etcd", "etcd", "etcd"),
]
WRITES, READS = "set, 1 KiB, 30 x 10", "get, 1 KiB, 30 x 10"
LONE_WRITE = "set, 1 KiB, 1 x 1, at a follower: p50 ms"
FREE_LOCK = "free lock, 1 x 1, at a follower: p50 ms"
KILLED, SILENT = "The leader's process is killed: pause in ms", "The leader falls silent: pause in s"
LOAD = {
    "Writes per second, 300 in flight": f"{WRITES}: ops/s",
    "p99 of those writes (ms)": f"{WRITES}: p99 ms",
    "CPU time per write, all three servers (µs)": f"{WRITES}: CPU us/op",
    "One write at a time, at the leader (ms)": "set, 1 KiB, 1 x 1, at the leader: p50 ms",
    "One write at a time, at a follower (ms)": LONE_WRITE,
    "Local reads per second, 300 in flight": f"{READS}: ops/s",
    "Up-to-date reads per second, 300 in flight": f"sync and {READS}: ops/s",
    "Lock handovers per second, 10 contenders": "a lock changes hands, 10 contenders: ops/s",
}
ZONES = {
    "One write at a time (ms)": LONE_WRITE,
    "An up-to-date read, at the leader (ms)": "sync and get, 1 KiB, 1 x 1, at the leader: p50 ms",
    "An up-to-date read, at a follower (ms)": "sync and get, 1 KiB, 1 x 1, at a follower: p50 ms",
    "Taking a free lock (ms)": FREE_LOCK,
    "Handing over a lock (ms)": "lock held for 10 ms, 10 contenders, at a follower: p50 ms",
    "Writes per second, 300 in flight": f"{WRITES}: ops/s",
}
FAULTS = [
    SILENT,
    "All syncs take 200 ms and the leader is killed: pause in s",
    "The leader's links drop large packets: pause in s",
    "A follower is partitioned from its peers: leases or sessions of 5 s lost, of 18",
    "A follower's disk hangs: longest wait of its client in s",
]
MEMORY = {
    "Memory after loading (MiB)": "1000000 znodes: MiB after loading",
    "Memory after a restart (MiB)": "1000000 znodes: MiB after a restart",
    "Startup, when stopped after 3 s idle (s)": "1000000 znodes: startup s",
}
KUBERNETES = {
    "Write p99 with 5,000 nodes (ms)": "5000 nodes: write p99 ms",
    "Listing 150,000 pods (s)": "5000 nodes: list s",
    "Peak memory of a server (MiB)": "5000 nodes: MiB",
}

PLOT = """\
![p99 latency of writes against their rate, for Quorate, ZooKeeper and etcd](benchmarks.svg)

Three servers of each system handle 3 to 900 concurrent writes of 1 KiB. Lower and further right is better, and the
bars show the ranges."""
LOAD_NOTE = """\
Each system has three servers. Latencies are medians, except for the p99. An up-to-date read is a `sync` and a `get`,
or a linearizable range; ZooKeeper's leader does not confirm its quorum for it."""
ZONES_NOTE = """\
Latencies are medians, for clients of a follower unless stated otherwise. An up-to-date read needs at least one round
trip; ZooKeeper's leader does not confirm its quorum for it."""
LOCK_METHODS = f"""\
Locks and sessions have their default settings, except for one option of the free lock. Sessions therefore last 10 s,
or 40 s with Curator's own client. go-zookeeper has no default, and is given 10 s.

- **Two holders:** a command runs under `quorate lock` or under kazoo's lock, and the holder's network is then cut.
  The work holds a `flock`, and a trial counts if the next holder's work finds it taken.
- **Ignored stop signal:** the command ignores SIGTERM, so `quorate lock` must kill it. A library must end its own
  process instead. Python, Go and Java have {LIBRARY_TRIALS} trials each, beside the plain locks of kazoo,
  go-zookeeper and Curator, which send no stop signal.
- **Stopped holders:** the leader is killed once and frozen once, while a Python, a Go and a Java client of that
  server hold a lock. The plain locks use the same servers, and count as stopped if they lose their znode.
- **A free lock** is the row from [three zones](#three-zones): Quorate's `Mutex` against Curator on ZooKeeper. Each
  lock has a new path, and Curator's are deleted when idle, so the `Mutex` has `delete_when_idle` to do the same."""


def both_apis(run: Run, part: str, rows: dict[str, str]) -> str:
    def cells(figure: str) -> list[str]:
        return [run[f"{part}-{api}"].cell(system, figure) for _, api, system in COLUMNS]

    return table(["Workload", *(it[0] for it in COLUMNS)], ([title, *cells(it)] for title, it in rows.items()))


def pair(samples: Samples, peer: str, rows: dict[str, str]) -> str:
    lines = ([title, samples.cell("Quorate", it), samples.cell(peer, it)] for title, it in rows.items())
    return table(["Measurement", "Quorate", peer], lines)


def failures(run: Run) -> str:
    systems = ["Quorate", "ZooKeeper", "etcd"]
    rows = [(run["kill"], KILLED), *((run["faults"], it) for it in FAULTS)]
    lines = ([figure, *(samples.cell(it, figure) for it in systems)] for samples, figure in rows)
    return table(["Failure", *systems], lines)


def locks(run: Run) -> str:
    def overlaps(part: str, tools: list[str], trials: int) -> str:
        counts = [count for it in tools for count in run[part].of(it, "overlaps")]
        return f"{sum(counts)} of {len(counts) * trials}"

    obeyed, ignored = (
        [overlaps(part, [it], COMMAND_TRIALS) for it in ["quorate lock", "kazoo lock"]]
        for part in ["overlaps", "overrun-commands"]
    )
    kinds = ["library", "plain"]
    in_process = [overlaps("overrun-libraries", [f"{it} {kind}" for it in LANGUAGES], LIBRARY_TRIALS) for kind in kinds]
    stopped = [run["holders"].of(it, "stopped") for it in kinds]
    free = [run["zones-zookeeper"].cell(it, FREE_LOCK) for it in ["Quorate", "ZooKeeper"]]
    return table(
        ["Measurement", "Quorate's lock", "Plain lock"],
        [
            ["Trials with two holders at work, after the first is partitioned", *obeyed],
            ["Such trials with a command that ignores the stop signal", *ignored],
            ["Such trials with Python, Go or Java code that ignores the stop signal", *in_process],
            ["Holders stopped by the failure of their server", *(f"{sum(it)} of {len(it)}" for it in stopped)],
            ["Time to take a free lock, across zones (ms)", *free],
        ],
    )


def headlines(run: Run) -> str:
    def speedup(api: str, figure: str) -> str:
        samples = run[f"load-{api}"]
        rounds = zip(samples.of("Quorate", figure), samples.of(api, figure), strict=True)
        return spread(own / peer if figure.endswith("ops/s") else peer / own for own, peer in rounds)

    def pauses(part: str, figure: str, unit: str) -> list[str]:
        own, *peers = (number(statistics.median(run[part].of(it, figure))) for it in ["Quorate", "ZooKeeper", "etcd"])
        return [f"{own} against {it} {unit}" for it in peers]

    rows = {
        "Writes, 300 in flight": f"{WRITES}: ops/s",
        "Reads, 300 in flight": f"{READS}: ops/s",
        "Writes, one at a time": LONE_WRITE,
    }
    return table(
        ["Quorate", "Against ZooKeeper", "Against etcd"],
        [
            *([f"{title}: times as fast", speedup("zookeeper", it), speedup("etcd", it)] for title, it in rows.items()),
            ["Pause when the leader is killed", *pauses("kill", KILLED, "ms")],
            ["Pause when the leader falls silent", *pauses("faults", SILENT, "s")],
        ],
    )


def tables(run: Run) -> dict[str, str]:
    return {
        "plot": PLOT,
        "load": f"{both_apis(run, 'load', LOAD)}\n\n{LOAD_NOTE}",
        "zones": f"{both_apis(run, 'zones', ZONES)}\n\n{ZONES_NOTE}",
        "failures": f"{failures(run)}\n\nWrites begin every 10 ms in the first row, and every 100 ms for other pauses.",
        "locks": locks(run),
        "lock-methods": LOCK_METHODS,
        "features": features(run),
        "memory": pair(run["memory"], "ZooKeeper", MEMORY),
        "kubernetes": pair(run["kubernetes"], "etcd", KUBERNETES),
        "headlines": headlines(run),
    }


def fill(page: str, blocks: dict[str, str]) -> str:
    """Replaces the text between each `<!-- measured: NAME -->` and the next `<!-- end -->`."""
    return re.sub(
        r"(<!-- measured: (\S+) -->\n).*?(<!-- end -->)",
        lambda it: f"{it[1]}\n{blocks[it[2]]}\n\n{it[3]}",
        page,
        flags=re.DOTALL,
    )
