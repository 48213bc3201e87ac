"""The Rust tests that need no third-party client or server."""

from builds import CARGO_TEST, NEXTEST, selected_tests


def test_build(run):
    run(f"{CARGO_TEST} --no-run")
    run(f"{CARGO_TEST} --no-run --test end_to_end --test compatibility --test scenarios --test short --test replay")


def test_readme(run):
    run(".ci/check readme")


def test_tools(run):
    run(".ci/check tools")
    run(f"{CARGO_TEST} --test features")


def test_end_to_end(run, binary):
    run(f"{NEXTEST} --test end_to_end")


def test_seeded(run):
    """Simulations, simulated power losses and mutated fuzzing inputs, all with fixed seeds."""
    run(f"{NEXTEST} --test scenarios --test short --test replay")


def test_privileged(run, binary):
    """The tests that are marked "CI tier", except those that other suites run."""
    elsewhere = "--skip upgrade:: --skip memory::life:: --skip memory::cgroup_v2::"
    run(f"{NEXTEST} --test end_to_end -- --ignored {elsewhere}")
    selected_tests(run, "--tests -- --ignored ci_tier::")
