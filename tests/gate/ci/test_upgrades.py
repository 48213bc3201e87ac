"""The last release beside today's servers, and the stored data of all releases."""

import builds
import pytest


@pytest.mark.background
def test_last_release(run):
    run(builds.released_binary(run, builds.LAST_RELEASE), "--version")


def test_upgrade(run, binary, arguments):
    [release] = arguments or [builds.LAST_RELEASE]
    released = builds.released_binary(run, release)
    run(f"{builds.NEXTEST} --test end_to_end -- --ignored upgrade::", QUORATE_RELEASED=released)


def test_released_programs(run):
    """The last release's manual and examples, with today's libraries. The suite `sdk` runs its other pages."""
    sources = builds.released_sources(run)
    run("tests/upgrade/released-programs", sources)
    for language in ["python", "go", "java"]:
        run("tests/billing/check", f"released_{language}", sources)


def test_founding(run, binary, arguments):
    builds.founding_peers(run)
    run("python3 -m tests.crash.founding", *arguments or ["--ci"])


def test_samples(run, binary, arguments):
    run("python3 -m tests.crash.founding", *arguments or ["sample/"])
