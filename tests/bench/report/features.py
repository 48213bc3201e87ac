"""The manual's section on single features, from `quorate-bench features` and tests/bench/locks/libraries.py."""

from collections.abc import Iterator

from tests.bench.report.parts import LANGUAGES
from tests.bench.report.samples import Samples, table

# A row's title, with a place for the size; its figure; and its sizes.
Row = tuple[str, str, list[int]]

RECIPES: list[Row] = [
    ("Round trips per lock, for {} orders", "orders, {}: round trips", [20, 200]),
    ("Round trips for the last free permit of {}", "permits, {}: round trips", [20, 200]),
    ("Round trips per item, draining a queue of {}", "queue, {}: round trips", [100, 1_000]),
    ("kB per item, draining a queue of {}", "queue, {}: kB", [100, 1_000]),
]
SHARDS: list[Row] = [
    ("`Partitioner` moves {} shards: round trips", "partitioner, {}: round trips", [50, 500]),
    ("`Partitioner` moves {} shards: client CPU (ms)", "partitioner, {}: client CPU ms", [50, 500]),
]
COMMANDS: list[Row] = [
    ("`who` with {} locks: round trips", "who, {}: round trips", [40, 400]),
    ("`ls -R` with {} locks: round trips", "ls, {}: round trips", [40, 400]),
    ("`cp` of {} znodes: log syncs", "cp, {}: syncs", [1_000, 10_000]),
    ("`cp --to-server` of {} znodes: log syncs", "cp-to-server, {}: syncs", [1_000, 10_000]),
]
IDLE_LOCKS: list[Row] = [
    ("Idle locks left after 90 s, of {}", "idle-locks, {}: left", [5_000, 50_000]),
    ("Longest wait of another client, with {} (ms)", "idle-locks, {}: longest wait ms", [5_000, 50_000]),
]
LEASES: list[Row] = [
    ("CPU time per keep-alive, with {} leases (µs)", "leases, {}: CPU us/op", [1_000, 10_000]),
    ("Leases lost, of {}", "leases, {}: lost", [1_000, 10_000]),
]
LIBRARIES: list[Row] = [
    row
    for it in LANGUAGES
    for row in [
        (f"{it.title()}: handovers per second, {{}} processes", f"{it} handovers, {{}}: ops/s", [2, 8]),
        (f"{it.title()}: time per lock, for {{}} orders (ms)", f"{it} orders, {{}}: ms", [20, 200]),
    ]
]


def lines(samples: Samples, rows: list[Row], systems: list[str]) -> Iterator[list[str]]:
    for title, figure, sizes in rows:
        for size in sizes:
            yield [title.format(f"{size:,}"), *(samples.cell(it, figure.format(size)) for it in systems)]


def features(run: dict[str, Samples]) -> str:
    both = ["Quorate", "ZooKeeper"]
    alone = [*lines(run["recipes"], SHARDS, both), *lines(run["commands"], COMMANDS, both)]
    paragraphs = [
        "## Single features",
        "Taking and releasing a lock or a permit needs at least two round trips, and taking an item needs one.",
        table(["Rust recipes", "Quorate", "Curator on ZooKeeper"], lines(run["recipes"], RECIPES, both)),
        (
            "The libraries and their clients' plain locks use the same Quorate servers, with default options and\n"
            "empty work. Orders have a 5 ms round trip. Handovers [cost more](recipes/libraries.md#size-and-speed)\n"
            "than a plain lock's."
        ),
        table(["Libraries", "Quorate's lock", "Plain lock"], lines(run["libraries"], LIBRARIES, ["library", "plain"])),
        (
            "The next features have no peer, so both columns use Quorate's client. Moving more shards need not take\n"
            "more round trips, `ls -R` is the bound for `who`, and `cp --to-server` is the reference for `cp`."
        ),
        table(["Measurement", "On Quorate", "On ZooKeeper"], alone),
        "One server deletes idle locks, with default settings.",
        table(["Measurement", *both], lines(run["idle-locks"], IDLE_LOCKS, both)),
        "Three servers renew leases of 10 s. Quorate writes keep-alives to its log, and etcd does not.",
        table(["Measurement", "Quorate", "etcd"], lines(run["leases"], LEASES, ["Quorate", "etcd"])),
    ]
    return "\n\n".join(paragraphs)
