"""A month of periodic jobs in every implementation, judged by a ledger outside the product."""

import builds
import pytest

# The last release whose record holds only the latest run.
BEFORE_HISTORY = "66490ce"


@pytest.mark.alone
def test_jobs(run, binary, arguments, tmp_path):
    run("cargo build --workspace --locked --example job_rehearsal_host")
    builds.extract(run, BEFORE_HISTORY, tmp_path / "sources")
    run(
        "python3 -m pytest -s tests/rehearsals/jobs",
        *arguments,
        QUORATE_JOB_HOST=builds.TARGET / "debug/examples/job_rehearsal_host",
        QUORATE_RELEASED=builds.released_binary(run, BEFORE_HISTORY),
        QUORATE_RELEASED_SOURCES=tmp_path / "sources",
    )
