"""Selects suites by name, gives each its log and its server, and remembers the passes of the release check."""

import os
import shutil
import sys
import time
from collections.abc import Generator, Iterator
from pathlib import Path

import artifacts
import builds
import pytest
from commands import CommandFailed, Runner, excerpt, interrupt_on_signals

# Unlike the others, the foreground suites of CI neither build optimized code nor wait for a processor.
CI_TIMEOUT_S = 3600


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--only", action="append", default=[], help="run this suite, or the suites of test_NAME.py")
    parser.addoption("--argument", action="append", default=[], help="pass this on to the suite's program")
    parser.addoption("--logs", type=Path, help="write each suite's output to a file in this directory")
    parser.addoption("--release", action="store_true", help="test the release files instead of a new build")
    parser.addoption("--list", action="store_true", help="print the names of the suites")


def pytest_configure() -> None:
    interrupt_on_signals()


def names(item: pytest.Item) -> list[str]:
    """Returns the suite's own name, then those of its function and its file. A parameter's ID is a whole name."""
    function, _, parameter = item.name.removesuffix("]").partition("[")
    return [it.removeprefix("test_").replace("_", "-") for it in (parameter or function, function, item.path.stem)]


def log_of(item: pytest.Item) -> Path | None:
    logs: Path | None = item.config.option.logs
    return logs and logs / f"{names(item)[0]}.log"


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    listing = "\n".join(f"  {names(it)[0]:28} {it.path.relative_to(config.rootpath)}" for it in items)
    if config.option.list:
        print(f"\n{listing}")
        items.clear()
    if wanted := {it.replace("_", "-") for it in config.option.only}:
        if unknown := wanted.difference(*map(names, items)):
            raise pytest.UsageError(f"the suites are:\n{listing}\nunknown suite: {', '.join(sorted(unknown))}")
        items[:] = [it for it in items if wanted.intersection(names(it))]
    for item in items:
        if config.option.argument:
            if "arguments" not in getattr(item, "fixturenames", ()):
                raise pytest.UsageError(f"the suite {names(item)[0]} takes no arguments")
            # Arguments can ask for a run of any length.
            item.add_marker(pytest.mark.timeout(0), append=False)
        elif item.path.parent.name == "ci" and not item.get_closest_marker("background"):
            item.add_marker(pytest.mark.timeout(CI_TIMEOUT_S))


def pass_of(item: pytest.Item) -> Path:
    """Returns the file that records a pass. Ends the run if the release files or their sources have changed."""
    try:
        directory = artifacts.verify()
    except artifacts.Unusable as error:
        pytest.exit(str(error))
    if directory != item.config.option.logs:
        pytest.exit("the release files were replaced during the check: start it again")
    return directory / f"{names(item)[0]}.passed"


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.config.option.release:
        passed = pass_of(item)
        if passed.exists() and not item.config.option.only and not item.get_closest_marker("always"):
            pytest.skip("passed earlier")
        passed.unlink(missing_ok=True)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if call.excinfo and call.excinfo.errisinstance(CommandFailed):
        report.longrepr = str(call.excinfo.value)
    if report.failed and (log := log_of(item)) and log.exists():
        report.sections.append((str(log), excerpt(log)))
        shutil.copy(log, log.with_suffix(f".{time.strftime('%Y%m%dT%H%M%S')}.failed"))
    if report.when == "call" and report.passed and item.config.option.release:
        pass_of(item).touch()
    return report


@pytest.fixture
def arguments(pytestconfig: pytest.Config) -> list[str]:
    return list(pytestconfig.option.argument)


@pytest.fixture
def run(request: pytest.FixtureRequest) -> Iterator[Runner]:
    if not (path := log_of(request.node)):
        print()
        yield Runner(sys.stdout)
        return
    path.parent.mkdir(parents=True, exist_ok=True)
    with open(path, "w") as log:
        before = os.times()
        yield Runner(log)
        *_, user, system, elapsed = (end - start for start, end in zip(before, os.times(), strict=True))
        print(f"{elapsed:.0f} s, {user + system:.0f} s of CPU", file=log)


@pytest.fixture
def binary(request: pytest.FixtureRequest, run: Runner) -> Path:
    """Sets QUORATE_BIN. In the release check, this is always the archive's binary."""
    if request.config.option.release:
        path = Path(request.config.option.logs, "bin/quorate")
    elif request.node.get_closest_marker("optimized"):
        path = builds.optimized_binary(run)
    else:
        path = builds.debug_binary(run)
    run.environment["QUORATE_BIN"] = str(path)
    return path


@pytest.fixture
def record() -> list[str]:
    """The option that makes a simulation or crash test append its result to the file that QUORATE_FIGURES names."""
    return ["--record", path] if (path := os.environ.get("QUORATE_FIGURES")) else []
