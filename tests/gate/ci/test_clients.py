"""Third-party clients and servers, and the lock libraries."""

import builds


def test_compatibility(run, binary):
    # These tests share JVMs within one process, so they do not fit nextest.
    run(f"{builds.CARGO_TEST} --test compatibility")


def test_sdk(run, binary):
    run("sdk/check all")


def test_conformance(run, binary, arguments):
    builds.lock_drivers(run)
    run("sdk/conformance/run.py", *builds.released_lock_drivers(run, builds.OLDEST_RELEASE), *arguments)
    if not arguments:
        # The longest session leaves the most margin on a busy machine.
        run("sdk/conformance/availability.py --timeout 40 frozen-leader")
