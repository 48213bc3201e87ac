"""The packages and the hosts of the rehearsal.

The tests of a module are consecutive steps on the same hosts, so a module stops at its first failure.
"""

import shutil
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from tests.rehearsals.hosts.ensemble import Ensemble
from tests.rehearsals.hosts.machines import network
from tests.support.product import USER_ENVIRONMENT

FAILED_STEPS: dict[Path, str] = {}


@pytest.fixture(scope="session", autouse=True)
def known_environment() -> None:
    """Overrides the shared fixture: the hosts have their own binary and environment, and debootstrap needs ours."""


def _package(variable: str) -> Path:
    assert variable in USER_ENVIRONMENT, f"set {variable} to a Debian package, or run `.ci/suite hosts`"
    return Path(USER_ENVIRONMENT[variable]).resolve(strict=True)


@pytest.fixture(scope="session")
def package() -> Path:
    return _package("QUORATE_DEB")


@pytest.fixture(scope="session")
def released_package() -> Path:
    return _package("QUORATE_RELEASED_DEB")


@pytest.fixture(scope="module")
def disks(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    directory = tmp_path_factory.mktemp("hosts")
    yield directory
    if request.path not in FAILED_STEPS:
        shutil.rmtree(directory)


@pytest.fixture(scope="module")
def ensemble(disks: Path, package: Path) -> Iterator[Ensemble]:
    with network(disks) as hosts:
        yield Ensemble(hosts, package)


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.path in FAILED_STEPS:
        pytest.fail(f"not run, because {FAILED_STEPS[item.path]} failed", pytrace=False)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Function) -> Generator[None]:
    try:
        return (yield)
    except BaseException:
        FAILED_STEPS[item.path] = item.name
        if isinstance(ensemble := item.funcargs.get("ensemble"), Ensemble):
            for host in ensemble.servers:
                journal = host.attempt("sudo journalctl --unit quorate --output cat --lines 25").stdout
                item.add_report_section("call", f"journal of {host.name}, in {host.directory}", journal)
        raise
