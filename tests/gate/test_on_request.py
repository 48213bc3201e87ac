"""Suites that only `.ci/suite NAME` runs: a whole run of one of the search's methods, and measurements."""

import builds
import pytest
from methods import METHODS


@pytest.mark.parametrize("name", [name for name, method in METHODS.items() if method.timed])
def test_search(run, name, record, arguments):
    method = METHODS[name]
    method.build(run)
    minutes = 5 * method.weight
    command = method.timed.removesuffix(" --seconds {seconds}") if method.is_finite else method.timed
    run(command.format(minutes=minutes, seconds=60 * minutes), *record, *arguments)


def test_fuzz_build(run):
    builds.fuzzers(run)


def test_dist_build(run):
    run(builds.optimized_binary(run), "--version")


@pytest.mark.optimized
def test_availability_comparison(run, binary, arguments):
    """The last release's libraries and CLI meet the same faults as the current ones."""
    builds.lock_drivers(run)
    released = builds.released_lock_drivers(run, builds.LAST_RELEASE, "dist")
    run("sdk/conformance/availability.py --plain", *released, *arguments)
