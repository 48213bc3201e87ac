"""Measures every figure of docs/benchmarks.md, and rewrites that page, its plot and the README's tables.

`just benchmarks` installs the peers and runs this. It needs root and a quiet machine. After a failure, run it again:
finished parts are kept until the binary, the peers or the number of rounds change, or the machine restarts.
"""

import argparse
import datetime
import hashlib
import subprocess
import sys
import time
from pathlib import Path

from tests.bench.report import plot, tables
from tests.bench.report.parts import PARTS, Setup, run
from tests.bench.report.samples import Samples
from tests.support.product import ROOT

PAGES = ["docs/benchmarks.md", "README.md"]


def versions(setup: Setup) -> str:
    [jar] = setup.zookeeper_jars.glob("zookeeper-[0-9]*.jar")
    quorate = run(setup.quorate, "--version").strip().replace("quorate", "Quorate")
    etcd = run(setup.etcd_tools / "etcd", "--version").split()[2]
    return f"{quorate}, ZooKeeper {jar.stem.removeprefix('zookeeper-')} and etcd {etcd}"


def directory_of(setup: Setup) -> Path:
    boot = Path("/proc/sys/kernel/random/boot_id").read_text()
    conditions = hashlib.sha256(f"{versions(setup)} {setup.rounds} {boot}".encode() + setup.quorate.read_bytes())
    return ROOT / "target/benchmarks" / conditions.hexdigest()[:16]


def measure(setup: Setup, directory: Path) -> tables.Run:
    directory.mkdir(parents=True, exist_ok=True)
    for name, part in PARTS.items():
        finished, partial = directory / f"{name}.jsonl", directory / f"{name}.partial"
        if not finished.exists():
            since = time.monotonic()
            partial.write_text("")
            (directory / f"{name}.md").write_text(part(setup, partial))
            partial.rename(finished)
            print(f"finished {name} in {time.monotonic() - since:.0f} s", file=sys.stderr)
    return {name: Samples(directory / f"{name}.jsonl") for name in PARTS}


def main() -> None:
    parser = argparse.ArgumentParser(prog="python3 -m tests.bench.report", description=__doc__)
    parser.add_argument("--quorate", type=Path, default=ROOT / "target/dist/quorate", help="the release's binary")
    parser.add_argument("--bench", type=Path, default=ROOT / "target/dist/quorate-bench")
    parser.add_argument("--etcd-tools", type=Path, required=True, help="the directory of etcd and etcdctl")
    parser.add_argument("--zookeeper-jars", type=Path, required=True, help="the directory of ZooKeeper's jars")
    parser.add_argument("--rounds", type=int, default=3, choices=range(1, 16), metavar="1..15")
    given = parser.parse_args()
    paths = [given.quorate, given.bench, given.etcd_tools, given.zookeeper_jars]
    if missing := [it for it in paths if not it.exists()]:
        parser.error(f"{missing[0]} does not exist")
    quorate, bench, etcd_tools, zookeeper_jars = (it.resolve() for it in paths)
    setup = Setup(quorate, bench, etcd_tools, zookeeper_jars, given.rounds)
    directory = directory_of(setup)
    try:
        samples = measure(setup, directory)
    except subprocess.CalledProcessError as error:
        sys.exit(f"{error} No page has changed; the finished parts are in {directory}.")
    report = directory / "load-zookeeper.md"
    machine, date = report.read_text().splitlines()[0], datetime.date.fromtimestamp(report.stat().st_mtime)
    blocks = tables.tables(samples) | {
        "versions": f"{versions(setup)}, measured on {date}: medians of {setup.rounds} rounds, with their ranges.",
        "machine": f"Machine: {machine}.",
    }
    plot.draw(samples, ROOT / "docs/benchmarks.svg")
    for page in (ROOT / it for it in PAGES):
        page.write_text(tables.fill(page.read_text(), blocks))
    print(f"updated {' and '.join(PAGES)}; the samples are in {directory}")


main()
