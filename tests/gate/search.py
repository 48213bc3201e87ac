"""Looks for new bugs with fresh seeds, fuzzing, mutations and bit flips. Results add up per commit, in target/search.

The time excludes builds, and the last run is allowed to finish.
The exit status is 1 if any search of this commit has found something.
"""

import argparse
import json
import math
import random
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

import artifacts
import builds
from commands import ROOT, CommandFailed, Runner, excerpt, interrupt_on_signals
from methods import FAILED_SEEDS, INCONCLUSIVE, METHODS, ONLY_LATE, Method, block_releases, failed_seeds

# Long turns let the simulator check that every rare fault has occurred.
TURN_MIN_S, TURN_MAX_S = 60, 1800
# Ends a turn that hangs.
LIMIT = "timeout --foreground --signal=INT --kill-after=1m 3h"


class Turn(NamedTuple):
    method: str
    seconds: float
    outcome: str
    log: str


def results_directory() -> Path:
    def git(*words: str) -> str:
        return subprocess.check_output(["git", *words], cwd=ROOT, text=True).strip()

    # A commit that only records findings continues the search of its parent.
    code = ["--", ":!*.md", ":!docs", f":!{FAILED_SEEDS.relative_to(ROOT)}", ":!tests/fuzz/seeds"]
    name = git("log", "-1", "--format=%H", *code)[:10]
    if git("diff", "--name-only", "HEAD", *code):
        name += f"-dirty-{time.time_ns()}"
    return builds.TARGET / "search" / name


def next_method(names: list[str], turns: list[Turn]) -> str | None:
    """Returns the method that is furthest behind its share, unless all have tried everything."""
    remaining = [name for name in names if not any(it.method == name and it.outcome == "complete" for it in turns)]
    return min(
        remaining,
        key=lambda name: sum(it.seconds for it in turns if it.method == name) / METHODS[name].weight,
        default=None,
    )


def attempt(run: Runner, method: Method, seconds: int, figures: Path) -> tuple[float, str]:
    """Returns the duration and the outcome of one turn."""
    seed = 1 if method.is_finite else random.randrange(1, 2**40)
    command = (method.timed or method.replay).format(seed=seed, seconds=seconds, minutes=math.ceil(seconds / 60))
    known, begun = set(failed_seeds()), time.monotonic()
    try:
        run(f"{LIMIT} {command}", *(["--record", str(figures)] if method.has_figures else []))
        outcome = "complete" if method.is_finite and time.monotonic() - begun < seconds else "ok"
    except KeyboardInterrupt:
        outcome = "interrupted"
    except CommandFailed as error:
        found = set(failed_seeds()) - known
        if found and error.status == ONLY_LATE:
            outcome = "late"
        elif method.has_figures and error.status == INCONCLUSIVE:
            outcome = "late" if found else "inconclusive"
        else:
            outcome = "FAILED"
            if method.kind and all(it.state == "open" for it in found):
                block_releases(method.kind, "unknown" if method.timed and not method.is_finite else seed)
    for failure in set(failed_seeds()) - known:
        print(f"added to {FAILED_SEEDS.relative_to(ROOT)}:", *failure)
    return time.monotonic() - begun, outcome


def server(run: Runner) -> Path:
    """Returns the release's binary if it was built from these sources, and otherwise builds one."""
    try:
        return artifacts.verify() / "bin/quorate"
    except FileNotFoundError, artifacts.Unusable:
        return builds.optimized_binary(run)


def take_turn(name: str, seconds: int, directory: Path) -> Turn:
    method, path = METHODS[name], directory / f"{name}-{time.time_ns()}.log"
    print(f"{name}: {path.relative_to(ROOT)}", flush=True)
    with open(path, "w") as log:
        run = Runner(log)
        try:
            method.build(run)
            if method.needs_server:
                run.environment["QUORATE_BIN"] = str(server(run))
        except CommandFailed as error:
            sys.exit(f"{excerpt(path)}\ncannot build {name}: {error}")
        return Turn(name, *attempt(run, method, seconds, directory / "figures.jsonl"), path.name)


def report(directory: Path, turns: list[Turn]) -> None:
    print(f"\nAll searches in {directory.relative_to(ROOT)}:")
    for name in METHODS:
        own = [it for it in turns if it.method == name]
        notes = [
            it.outcome if it.outcome == "complete" else f"{it.outcome}: {it.log}" for it in own if it.outcome != "ok"
        ]
        print(f"  {name:22} {sum(it.seconds for it in own) / 60:7.1f} min  {', '.join(notes)}".rstrip())


def search(names: list[str], budget_s: float, directory: Path) -> list[Turn]:
    """Returns the turns of all searches of this commit."""
    directory.mkdir(parents=True, exist_ok=True)
    results = directory / "turns.jsonl"
    results.touch()
    earlier = [Turn(**json.loads(line)) for line in results.read_text().splitlines()]
    turns: list[Turn] = []
    share_s = budget_s / sum(METHODS[it].weight for it in names)
    try:
        while budget_s > 0 and (name := next_method(names, earlier + turns)):
            turn_s = min(max(TURN_MIN_S, share_s * METHODS[name].weight), TURN_MAX_S, budget_s)
            turn = take_turn(name, math.ceil(turn_s), directory)
            turns.append(turn)
            with open(results, "a") as file:
                print(json.dumps(turn._asdict()), file=file)
            budget_s -= turn.seconds
            if turn.outcome == "interrupted":
                raise KeyboardInterrupt
            if turn.outcome == "FAILED":
                print(excerpt(directory / turn.log))
                # It would mostly find the same bug again.
                names = [it for it in names if it != name]
    finally:
        report(directory, earlier + turns)
    return earlier + turns


def main() -> int:
    parser = argparse.ArgumentParser(prog="just search", description=__doc__)
    parser.add_argument("methods", nargs="*", help=f"any of {', '.join(METHODS)}; the default is all")
    parser.add_argument("--minutes", type=float, default=60, help="how long to search; the default is 60")
    options = parser.parse_intermixed_args()
    if unknown := set(options.methods) - set(METHODS):
        parser.error(f"unknown method {', '.join(unknown)}: choose from {', '.join(METHODS)}")
    if not options.minutes > 0:
        parser.error("--minutes must be more than 0")
    interrupt_on_signals()
    names = options.methods or list(METHODS)
    try:
        # The others need only Rust.
        if any(METHODS[it].needs_server or it == "fuzz-campaign" for it in names):
            Runner(sys.stderr)(".ci/setup --full")
        turns = search(names, options.minutes * 60, results_directory())
    except CommandFailed as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        return 130
    return int(any(it.outcome in ("FAILED", "late") for it in turns))


if __name__ == "__main__":
    sys.exit(main())
