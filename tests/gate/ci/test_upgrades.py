"""The oldest supported release beside today's servers, and the stored data of all releases."""

import builds
import pytest


@pytest.mark.background
def test_oldest_release(run):
    run(builds.released_binary(run, builds.OLDEST_RELEASE), "--version")


def test_upgrade(run, binary, arguments):
    [release] = arguments or [builds.OLDEST_RELEASE]
    released = builds.released_binary(run, release)
    run(f"{builds.NEXTEST} --test end_to_end -- --ignored upgrade::", QUORATE_RELEASED=released)


def test_founding(run, binary, arguments):
    builds.founding_peers(run, builds.OLDEST_RELEASE)
    run("python3 -m tests.crash.founding", *arguments or ["--ci"])


def test_samples(run, binary, arguments):
    run("python3 -m tests.crash.founding", *arguments or ["sample/"])
