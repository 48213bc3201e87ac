"""The fixtures of all Python suites, and the link from their commands to pytest. tests/pytest.ini loads this plugin.

PYTEST_DONT_REWRITE: the commands import this module before pytest starts.
"""

import os
import signal
import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import NoReturn

import pytest

from .product import QUORATE, ROOT, use_known_environment


def run_pytest(file: Path, *flags: str, jobs: int = 1) -> NoReturn:
    """Runs the tests in a file, which get this command's arguments from `suite_options`."""
    # Workers cannot print while they run. Tests differ widely in duration, so each worker reserves as few as possible.
    output = ["-s"] if jobs == 1 else [f"-n{jobs}", "--maxschedchunk=1", "--max-worker-restart=0", "-rPfE"]
    arguments = [f"--suite-argument={it}" for it in sys.argv[1:]]
    config = [f"--config-file={ROOT}/tests/pytest.ini", f"--rootdir={ROOT}"]
    sys.exit(pytest.main([str(file), *config, *output, *arguments, *flags]))


def suite_options(config: pytest.Config, parser: ArgumentParser) -> Namespace:
    return parser.parse_intermixed_args(config.getoption("suite_argument"))


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite-argument", action="append", default=[], help="an argument of the suite's own command")


def pytest_configure() -> None:
    # The fixtures then stop their processes, as after Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


@pytest.fixture(scope="session", autouse=True)
def known_environment() -> None:
    assert os.access(QUORATE, os.X_OK), f"cannot run {QUORATE}: build it with `cargo build`, or set QUORATE_BIN"
    use_known_environment()


@pytest.fixture
def cleanup() -> Iterator[ExitStack]:
    """Kills the processes of `spawn` and `serve` after the test."""
    with ExitStack() as stack:
        yield stack
