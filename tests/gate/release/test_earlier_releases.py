"""Earlier releases beside this one."""

import builds
import pytest


@pytest.mark.background
def test_released_binaries(run):
    for release in builds.RELEASES:
        run(builds.released_binary(run, release), "--version")


@pytest.mark.background
def test_semver(run):
    run(".ci/semver")


@pytest.mark.parametrize("release", builds.RELEASES, ids="upgrade-{}".format)
def test_upgrade_from(run, binary, release):
    released = builds.released_binary(run, release)
    run(f"{builds.NEXTEST} --test end_to_end -- --ignored upgrade::", QUORATE_RELEASED=released)


@pytest.mark.parametrize("release", builds.RELEASES, ids="programs-{}".format)
def test_released_programs(run, binary, release):
    """A release's manual and examples, with today's libraries."""
    sources = builds.released_sources(run, release)
    run("tests/upgrade/released-programs", sources)
    for language in ["python", "go", "java"]:
        run("tests/billing/check", f"released_{language}", sources)
    run("sdk/check all", QUORATE_RELEASE=release)


@pytest.mark.optimized
def test_founding_steps(run, binary):
    builds.founding_peers(run)
    run("python3 -m tests.crash.founding scenario/ tls/ kill/ release/ sample/")


def benchmark(run):
    run("cargo build --locked --profile dist --package quorate-bench")
    return builds.TARGET / "dist/quorate-bench"


@pytest.mark.background
def test_last_release_dist(run):
    run(builds.released_binary(run, builds.LAST_RELEASE, "dist"), "--version")
    benchmark(run)


@pytest.mark.optimized
@pytest.mark.alone
def test_performance_guard(run, binary, arguments):
    before = builds.released_binary(run, builds.LAST_RELEASE, "dist")
    run(benchmark(run), "guard", "--quorate", binary, "--before", before, *arguments)
