"""The parts of a run. Each starts its own servers, and writes its samples to one file."""

import json
import re
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tests.support.product import ROOT, USER_ENVIRONMENT

# Go and Maven need the user's caches, but no server may take its settings from the user's shell.
ENVIRONMENT = {key: it for key, it in USER_ENVIRONMENT.items() if not key.startswith(("QUORATE_", "ETCD", "ZOO"))}
COMMAND_TRIALS, LIBRARY_TRIALS = 100, 10
LANGUAGES = ["python", "go", "java"]


@dataclass(frozen=True)
class Setup:
    quorate: Path
    bench: Path
    etcd_tools: Path
    zookeeper_jars: Path
    rounds: int

    def programs(self) -> list[str | Path]:
        return ["--quorate", self.quorate, "--zookeeper-classpath", self.zookeeper_jars / "*"]

    def sdk_variables(self) -> dict[str, str]:
        return {"QUORATE_BIN": str(self.quorate), "PYTHONPATH": str(ROOT / "sdk/python/src")}

    def bench_flags(self, samples: Path) -> list[str | Path]:
        return [*self.programs(), "--etcd", self.etcd_tools / "etcd", "--samples", samples]


def run(*command: str | Path, **variables: str) -> str:
    """Returns the standard output, and shows the progress on standard error."""
    return subprocess.check_output(command, cwd=ROOT, env=ENVIRONMENT | variables, text=True)


def only(*workloads: str) -> list[str]:
    return [f"--only={it}" for it in workloads]


def load(systems: list[str], setup: Setup, samples: Path) -> str:
    rounds = ["--starts=1", f"--rounds={setup.rounds}", "--seconds=1"]
    workloads = ["--curve", *only("set, 1 KiB, 1 x 1", "get, 1 KiB", "lock")]
    return run(setup.bench, "compare-ensemble", *systems, *rounds, *workloads, *setup.bench_flags(samples))


def zones(systems: list[str], setup: Setup, samples: Path) -> str:
    flags = [f"--rounds={setup.rounds}", *only("at a follower", "set, 1 KiB, 30 x 10", "sync and get, 1 KiB, 1 x 1")]
    return run("tests/bench/zones/run", setup.bench, *systems, *flags, *setup.bench_flags(samples))


def memory(setup: Setup, samples: Path) -> str:
    flags = ["--systems=zookeeper,quorate", "--starts=0", *only("memory and start")]
    return "".join(run(setup.bench, "compare", *flags, *setup.bench_flags(samples)) for _ in range(setup.rounds))


def kubernetes(setup: Setup, samples: Path) -> str:
    flags = ["--servers=3", f"--runs={setup.rounds}", "--seconds=10", "--nodes=5000"]
    return run(setup.bench, "kubernetes", *flags, *setup.bench_flags(samples))


def features(names: str, setup: Setup, samples: Path) -> str:
    return run(setup.bench, "features", f"--only={names}", f"--rounds={setup.rounds}", *setup.bench_flags(samples))


def faults(arguments: list[str], setup: Setup, samples: Path) -> str:
    flags = [f"--rounds={setup.rounds}", f"--etcd-tools={setup.etcd_tools}", f"--samples={samples}"]
    return run(sys.executable, "tests/bench/gray/run.py", *arguments, *flags, *setup.programs())


def add(samples: Path, system: str, figure: str, value: int) -> None:
    with samples.open("a") as file:
        print(json.dumps({"system": system, "figure": figure, "value": value}), file=file)


def overlaps(trials: int, arguments: list[str], setup: Setup, samples: Path) -> str:
    flags = [f"--quorate={setup.quorate}", f"--trials={trials}", "--fault=cut off"]
    report = run(sys.executable, "tests/bench/locks/trial.py", *flags, *arguments)
    for tool, count in re.findall(r"^(\w+ \w+) +(\d+)$", report, re.MULTILINE):
        add(samples, tool, "overlaps", int(count))
    return report


def holders(setup: Setup, samples: Path) -> str:
    report = run(sys.executable, "tests/bench/locks/failover.py", **setup.sdk_variables())
    samples.write_text(report)
    return report


def libraries(setup: Setup, samples: Path) -> str:
    report = run(sys.executable, "tests/bench/locks/libraries.py", f"--runs={setup.rounds}", **setup.sdk_variables())
    samples.write_text(report)
    return report


ZOOKEEPER, ETCD = ["--systems=zookeeper,quorate"], ["--etcd-api"]
SLOW_FAULTS = ["leader-silent", "disks-failover", "large-packets", "cut-follower", "hung-disk"]
# Each part returns its program's own report.
PARTS: dict[str, Callable[[Setup, Path], str]] = {
    "load-zookeeper": partial(load, ZOOKEEPER),
    "load-etcd": partial(load, ETCD),
    "zones-zookeeper": partial(zones, [*ZOOKEEPER, "--zookeeper-api"]),
    "zones-etcd": partial(zones, ETCD),
    # Another ensemble's startup would show in a pause of milliseconds.
    "kill": partial(faults, ["leader-killed", "--jobs=1"]),
    "faults": partial(faults, SLOW_FAULTS),
    "overlaps": partial(overlaps, COMMAND_TRIALS, []),
    "overrun-commands": partial(overlaps, COMMAND_TRIALS, ["--ignore-stop"]),
    "overrun-libraries": partial(overlaps, LIBRARY_TRIALS, [f"--library={it}" for it in LANGUAGES]),
    "holders": holders,
    "libraries": libraries,
    "recipes": partial(features, "orders,permits,queue,partitioner"),
    "commands": partial(features, "who,ls,cp,cp-to-server"),
    "idle-locks": partial(features, "idle-locks"),
    "leases": partial(features, "leases"),
    "memory": memory,
    "kubernetes": kubernetes,
}
