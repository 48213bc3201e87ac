"""Builds the programs that suites share."""

import fcntl
import os
import shutil
from pathlib import Path

from commands import ROOT, Runner, Word

# The releases whose programs and rolling upgrade must work, oldest first. CI tests only the oldest.
RELEASES = (ROOT / "tests/gate/releases.txt").read_text().split()
OLDEST_RELEASE, LAST_RELEASE = RELEASES[0], RELEASES[-1]

TARGET = ROOT / "target"
# Cargo locks its target directory, and the tests must not wait for a lint.
LINTS = TARGET / "lints"
# Selecting the whole workspace gives dependencies the same features everywhere, so they are compiled once.
CARGO_TEST = "cargo test --workspace --locked --no-fail-fast"
NEXTEST = "cargo nextest run --workspace --locked"
PROOF_BUILD = "build --profile proof --package quorate-proof --package quorate-sim"


def selected_tests(run: Runner, selection: str, /, **variables: Word) -> None:
    """Runs `cargo test` with a filter, and fails if the filter matches no test."""
    assert ": test" in run.output(f"{CARGO_TEST} {selection} --list"), f"no test matches {selection}"
    run(f"{CARGO_TEST} {selection}", **variables)


def debug_binary(run: Runner) -> Path:
    # A part of the README command's build, so the binary is compiled once.
    run("cargo build --locked")
    return TARGET / "debug/quorate"


def optimized_binary(run: Runner) -> Path:
    run("cargo build --locked --profile dist --package quorate-cli --package quorate-bench")
    return TARGET / "dist/quorate"


def released_binary(run: Runner, release: str, profile: str = "dev") -> Path:
    """Returns the binary of an earlier commit, which is built once for all checkouts."""
    commit = run.output("git rev-parse --verify", f"{release}^{{commit}}")
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    binary = cache / "quorate/released" / commit / ("quorate" if profile == "dev" else f"quorate-{profile}")
    if binary.exists():
        return binary
    work = TARGET / "released" / profile
    work.mkdir(parents=True, exist_ok=True)
    with open(work / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not binary.exists():
            extract(run, commit, work / "sources")
            # The releases share a target directory, and thereby most of their compiled dependencies.
            run(
                f"cargo build --locked --profile {profile} --package quorate-cli --manifest-path",
                work / "sources/Cargo.toml",
                CARGO_TARGET_DIR=work,
                CARGO_PROFILE_DEV_DEBUG=0,
            )
            binary.parent.mkdir(parents=True, exist_ok=True)
            built = work / ("debug" if profile == "dev" else profile) / "quorate"
            os.replace(shutil.copy(built, f"{binary}.{os.getpid()}"), binary)
    return binary


def extract(run: Runner, commit: str, directory: Path) -> None:
    """Replaces a directory with the files of a commit. They get the current time, so that Cargo recompiles them."""
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    archive = directory.with_suffix(".tar")
    run("git archive --output", archive, commit)
    run("tar --extract --touch --file", archive, "--directory", directory)
    archive.unlink()


def released_sources(run: Runner, release: str) -> Path:
    """Returns a fresh copy of a release's files."""
    extract(run, release, sources := TARGET / "released-sources")
    return sources


def rustdoc(run: Runner, *selection: str) -> None:
    command = "cargo doc --lib --no-deps --all-features --locked --keep-going"
    run(command, *selection, RUSTDOCFLAGS="-D warnings", CARGO_TARGET_DIR=LINTS)


def proofs(run: Runner) -> None:
    run(f"cargo {PROOF_BUILD} --locked")


def mutated_proofs(run: Runner) -> None:
    run(f"tests/mutation/plant {PROOF_BUILD}")


def fuzzers(run: Runner) -> None:
    run(f"{CARGO_TEST} --no-run --test replay")
    run("target/debug/campaign --build --minutes 0 frame_stream")


def linearizability_checker(run: Runner) -> None:
    run("go build -C tests/crash/linearizability -o", TARGET / "linearizability/check", ".")


def lock_drivers(run: Runner) -> None:
    run("cargo build --workspace --locked --example conformance_driver")
    run("sdk/check drivers")
    run.environment["PYTHONPATH"] = str(ROOT / "sdk/python/src")


def released_lock_drivers(run: Runner, release: str, profile: str = "dev") -> list[Word]:
    """Builds a release's drivers and CLI, and returns the option that names them."""
    sources = released_sources(run, release)
    run(sources / "sdk/check", "drivers")
    return ["--released", sources, released_binary(run, release, profile)]


def founding_peers(run: Runner, release: str = LAST_RELEASE) -> None:
    run.environment["QUORATE_RELEASED"] = str(released_binary(run, release))
    run.environment["QUORATE_ETCD_TOOLS"] = run.output("tests/compatibility/etcd/install-etcd")


def crates(run: Runner) -> None:
    names = "protocol state certificates kerberos zookeeper-files etcd-files server client recipes testing"
    names += " etcd console allocator cli"
    run("cargo package --locked --allow-dirty --no-verify", *(f"--package=quorate-{it}" for it in names.split()))
