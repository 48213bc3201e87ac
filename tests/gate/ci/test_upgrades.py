"""The last release beside today's servers."""

import builds
import pytest


@pytest.mark.background
def test_last_release(run):
    run(builds.released_binary(run, builds.LAST_RELEASE), "--version")


def test_upgrade(run, binary, arguments):
    [release] = arguments or [builds.LAST_RELEASE]
    released = builds.released_binary(run, release)
    run(f"{builds.NEXTEST} --test end_to_end -- --ignored upgrade::", QUORATE_RELEASED=released)


def test_founding(run, binary, arguments):
    builds.founding_peers(run)
    run("python3 -m tests.crash.founding", *arguments or ["--ci"])
