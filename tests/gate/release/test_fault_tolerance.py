"""Faults with fixed seeds, and every seed and input that has ever failed. `just search` tries fresh ones."""

import os

import methods
import pytest
from builds import CARGO_TEST, NEXTEST, TARGET, proofs
from commands import CommandFailed

SEED = int(os.environ.get("QUORATE_SEED") or 1)


def known(failure):
    is_real = any(it.kind == failure.kind and it.needs_server for it in methods.METHODS.values())
    # Not in the background, where the simulator could mistake a starved run for a busy loop.
    marks = [pytest.mark.optimized, pytest.mark.alone] if is_real else []
    return pytest.param(failure, is_real, id="-".join(filter(None, failure)), marks=marks)


@pytest.mark.background
def test_proof_build(run):
    proofs(run)


@pytest.mark.parametrize(("failure", "is_real"), [known(it) for it in methods.failed_seeds()])
def test_known_seeds(run, request, failure, is_real):
    assert failure.state != "unfixed", f"fix the cause, then remove `unfixed` from {methods.FAILED_SEEDS}"
    if is_real:
        request.getfixturevalue("binary")
    try:
        methods.replay(run, failure.kind, failure.seed)
    except CommandFailed as error:
        if is_real or error.status != methods.ONLY_LATE:
            raise
        assert failure.state == "open", f"a time bound was missed: fix that, or add `open` in {methods.FAILED_SEEDS}"


@pytest.mark.always
def test_known_inputs(run):
    run(f"{NEXTEST} --test replay")


def test_long_scenarios(run):
    """The simulator's scenarios that CI omits, except those of `latent-faults`."""
    run(f"{NEXTEST} --test scenarios -- --ignored --skip latent::")


@pytest.mark.background
def test_model(run):
    for command in ["test", "run"]:
        run(f"cargo {command} --manifest-path tests/simulation/model/Cargo.toml --locked --target-dir target/model")


@pytest.mark.background
def test_power_cuts(run, record, arguments):
    methods.replay(run, "power-cuts", SEED, *record, *arguments)


@pytest.mark.optimized
def test_linearizability(run, binary):
    # Odd seeds change the members by their lines, and even seeds by `reconfig`.
    for seed in [SEED, SEED + 1]:
        methods.replay(run, "linearizability", seed)


@pytest.mark.optimized
def test_faults(run, binary, record):
    methods.replay(run, "faults", SEED, "--runs", "20", *record)


@pytest.mark.optimized
def test_founding_campaign(run, binary):
    methods.replay(run, "founding", f"{SEED}..{SEED + 99}")


@pytest.mark.optimized
def test_latent_faults(run, binary):
    run(f"{NEXTEST} --test scenarios -- --ignored latent::")
    run(f"{NEXTEST} --test end_to_end -- --ignored ensemble::latent::", QUORATE_WHOLE_MATRIX=1)


@pytest.mark.optimized
@pytest.mark.alone
def test_memory_life(run, binary):
    methods.replay(run, "memory-life", SEED)


@pytest.mark.optimized
@pytest.mark.alone
def test_cgroup_v2(run, binary):
    # Cargo refuses two matching runners, so this has the key of the one in .cargo/config.toml.
    runner = f"""target.'cfg(target_os = "linux")'.runner='{TARGET.parent}/tests/support/on-cgroup-v2'"""
    run(f"{CARGO_TEST} --test end_to_end --config", runner, "--", "--ignored", "--nocapture", "memory::cgroup_v2::")
