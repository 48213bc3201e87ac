"""The names of all cases, and which of them CI runs. test_founding.py runs this module once per case."""

import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from . import sweeps
from .campaign import run_schedule
from .lab import Lab
from .processes import run
from .samples import RELEASES, open_sample, sample_names, sample_path
from .scenarios import SCENARIOS, TLS_SCENARIOS

# Each sweep is split into this many cases, which take every Nth step and can run concurrently.
PARTS = 4


@dataclass(frozen=True)
class Case:
    # May return a summary.
    run: Callable[[Lab], str | None]
    is_in_ci: bool = False


def _sweep(name: str, trial: sweeps.Trial, in_ci: int = 0) -> dict[str, Case]:
    """CI runs the first `in_ci` parts."""
    parts = range(1, PARTS + 1)
    return {
        f"{name}/{it}": Case(partial(sweeps.sweep, trial=trial, first=it, stride=PARTS), it <= in_ci) for it in parts
    }


def _with_tls(lab: Lab, name: str) -> None:
    lab.has_peer_tls = True
    SCENARIOS[name](lab)


def all_cases(seeds: range) -> dict[str, Case]:
    """The slowest cases come first, so that none is left to run alone at the end."""
    cases = _sweep("kill/force-new-cluster", sweeps.force_new_cluster, in_ci=1)
    cases |= _sweep("kill/join-with-force-flag", sweeps.join_with_force_flag)
    cases |= _sweep("kill/third-of-growth", sweeps.third_of_growth)
    for name, in_ci in ("bootstrap-strict", PARTS), ("takeover-etcd", 1), ("takeover-zookeeper", 0):
        cases |= _sweep(f"kill/{name}-alone", sweeps.first_start(name, size=1, victim=1))
        # Server 1 proposes the record, and server 2 fetches its data.
        cases |= _sweep(f"kill/{name}-first", sweeps.first_start(name, size=3, victim=1), in_ci)
        cases |= _sweep(f"kill/{name}-second", sweeps.first_start(name, size=3, victim=2))
    for name in "bootstrap-etcd", "takeover-etcd", "takeover-zookeeper", "restore-one", "recover", "grow":
        in_ci = int(name == "takeover-etcd")
        if name != "grow":
            cases |= _sweep(f"release/{name}-alone", sweeps.left_by_release(name, 1, 1, not_upgraded=[]))
        cases |= _sweep(f"release/{name}-all", sweeps.left_by_release(name, 3, 1, not_upgraded=[]), in_ci)
        cases |= _sweep(f"release/{name}-old-first", sweeps.left_by_release(name, 3, 2, not_upgraded=[1]))
        cases |= _sweep(f"release/{name}-new-first", sweeps.left_by_release(name, 3, 1, not_upgraded=[2, 3]))
    cases |= {f"scenario/{name}": Case(function, is_in_ci=True) for name, function in SCENARIOS.items()}
    cases |= {f"tls/{name}": Case(partial(_with_tls, name=name), in_ci) for name, in_ci in TLS_SCENARIOS.items()}
    cases |= _sweep("kill/restore", sweeps.restore, in_ci=PARTS)
    cases |= _sweep("kill/restore-etcd-snapshot", sweeps.restore_etcd_snapshot)
    cases |= _sweep("kill/import", sweeps.import_tree, in_ci=PARTS)
    cases |= _sweep("kill/recover", sweeps.recover, in_ci=1)
    for release in sorted(it.name for it in RELEASES.iterdir()):
        for name in sample_names(release):
            cases[f"sample/{release}/{name}"] = Case(partial(open_sample, sample=sample_path(release, name)))
    return cases | {f"schedule/{seed}": Case(partial(run_schedule, seed=seed)) for seed in seeds}


if __name__ == "__main__":
    name, directory, sources = sys.argv[1:]
    seed = int(name.removeprefix("schedule/")) if name.startswith("schedule/") else 0
    run("ip", "link", "set", "lo", "up")
    with Lab(Path(directory), Path(sources)) as lab:
        summary = all_cases(range(seed, seed + 1))[name].run(lab)
    print(summary or "")
