"""The methods that find bugs, and the list of the seeds with which they have failed."""

import dataclasses
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import builds
from commands import ROOT, CommandFailed, Runner

FAILED_SEEDS = ROOT / "tests/failed-seeds.txt"
# The simulator's exit status if a run missed a time bound, but recovered and lost nothing.
ONLY_LATE = 3
# The exit status of runs that found nothing, but exercised too little to count.
INCONCLUSIVE = 4


@dataclasses.dataclass(frozen=True)
class Method:
    build: Callable[[Runner], object]
    # Runs `{seed}`. The first word of its lines in FAILED_SEEDS is `kind`.
    replay: str = ""
    kind: str = ""
    # Runs for `{seconds}` or `{minutes}`. Without this command, the search replays one fresh seed after another.
    timed: str = ""
    # The method's share of the search.
    weight: int = 1
    needs_server: bool = False
    # Whether the command takes `--record FILE`.
    has_figures: bool = True
    # Whether the method ends early when it has tried everything.
    is_finite: bool = False


def _simulation(kind: str, weight: int) -> Method:
    command = f"target/proof/quorate-sim {kind}"
    timed = f"{command} --fresh --seconds {{seconds}} --failed-seeds {FAILED_SEEDS.relative_to(ROOT)}"
    return Method(builds.proofs, f"{command} --seeds {{seed}}..{{seed}}", kind, timed, weight)


def _mutations(program: str) -> Method:
    return Method(builds.mutated_proofs, timed=f"target/proof/{program} canaries --seconds {{seconds}}", is_finite=True)


def _processes(kind: str, build: Callable[[Runner], object], replay: str, has_figures: bool = False) -> Method:
    return Method(build, replay, kind, needs_server=True, has_figures=has_figures)


METHODS = {
    "simulation": _simulation("run", weight=6),
    "operator-simulation": _simulation("operators", weight=3),
    "gray-simulation": _simulation("gray", weight=2),
    "bit-flips": Method(
        builds.proofs,
        "target/proof/quorate-proof bit-flips --seed {seed}",
        "bit-flips",
        "target/proof/quorate-proof bit-flips --seconds {seconds}",
        is_finite=True,
    ),
    "simulation-mutations": _mutations("quorate-sim"),
    "storage-mutations": _mutations("quorate-proof"),
    "fuzz-campaign": Method(builds.fuzzers, timed="target/debug/campaign --minutes {minutes}", weight=2),
    "power-cuts": Method(builds.proofs, "target/proof/quorate-proof crash-points --seed {seed}", "power-cuts"),
    "linearizability": _processes(
        "linearizability",
        builds.linearizability_checker,
        "target/linearizability/check -output target/linearizability -seed {seed}",
    ),
    "faults": _processes(
        "faults",
        lambda run: run(f"{builds.CARGO_TEST} --no-run --test fault_injection"),
        # With --no-fail-fast, cargo would replace the exit status.
        "cargo test --workspace --locked --test fault_injection -- --seed {seed}",
        has_figures=True,
    ),
    "founding-campaign": _processes(
        "founding", builds.founding_peers, "python3 -m tests.crash.founding schedule/ --seeds {seed}"
    ),
    "memory-life": _processes(
        "memory-life",
        lambda run: run(f"{builds.CARGO_TEST} --no-run --test end_to_end"),
        "env QUORATE_SEED={seed} QUORATE_LIFE_SECONDS=600"
        f" {builds.NEXTEST} --test end_to_end -- --ignored memory::life::",
    ),
}


class FailedSeed(NamedTuple):
    kind: str
    seed: str
    state: str = ""


def failed_seeds(path: Path = FAILED_SEEDS) -> list[FailedSeed]:
    found = []
    for number, line in enumerate(path.read_text(encoding="utf-8-sig").splitlines(), start=1):
        if words := line.partition("#")[0].split():
            if len(words) < 2 or words[2:] not in ([], ["open"], ["unfixed"]):
                raise ValueError(f"{path}:{number}: expected KIND SEED, optionally followed by `open` or `unfixed`")
            found.append(FailedSeed(*words))
    return list(dict.fromkeys(found))


def block_releases(kind: str, seed: str | int) -> None:
    """Lists a failure whose replay can pass although the bug remains."""
    FAILED_SEEDS.write_text(f"{FAILED_SEEDS.read_text().rstrip()}\n{kind} {seed} unfixed\n")


def replay(run: Runner, kind: str, seed: str | int, *arguments: str | Path) -> None:
    methods = {it.kind: it for it in METHODS.values() if it.kind}
    if kind not in methods:
        raise ValueError(f"{FAILED_SEEDS}: {kind} is not one of {', '.join(methods)}")
    methods[kind].build(run)
    try:
        run(methods[kind].replay.format(seed=seed), *arguments)
    except CommandFailed as error:
        if methods[kind].needs_server and error.status != INCONCLUSIVE:
            block_releases(kind, seed)
        raise
