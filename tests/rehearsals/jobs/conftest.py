"""The two releases, and a fleet for each test."""

import fcntl
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.rehearsals.jobs.builds import Release, build_shared
from tests.rehearsals.jobs.fleet import Fleet
from tests.support.product import QUORATE, ROOT, USER_ENVIRONMENT


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--baseline", action="store_true", help="use the released hosts throughout, which must fail")


def _path(variable: str) -> Path:
    assert variable in USER_ENVIRONMENT, f"set {variable}, or run `.ci/suite jobs`"
    return Path(USER_ENVIRONMENT[variable]).resolve(strict=True)


def _once(marker: Path, build: Callable[[], None]) -> None:
    """Builds in the first of pytest's workers, while the others wait."""
    with marker.open("a+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        if not marker.read_text():
            build()
            file.write("built")


@pytest.fixture(scope="session")
def built(tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> Path:
    own = tmp_path_factory.getbasetemp()
    directory = own if worker_id == "master" else own.parent
    _once(directory / "shared.built", lambda: build_shared(directory))
    return directory


@pytest.fixture(scope="session")
def released(built: Path) -> Release:
    release = Release(_path("QUORATE_RELEASED_SOURCES"), _path("QUORATE_RELEASED"), None, False, built / "released")
    _once(built / "released.built", release.build)
    return release


@pytest.fixture(scope="session")
def current(request: pytest.FixtureRequest, built: Path) -> Release:
    if request.config.option.baseline:
        release: Release = request.getfixturevalue("released")
        return release
    release = Release(ROOT, Path(QUORATE), _path("QUORATE_JOB_HOST"), True, built / "current")
    _once(built / "current.built", release.build)
    return release


@pytest.fixture
def fleet(cleanup: ExitStack, tmp_path: Path, built: Path, current: Release) -> Iterator[Fleet]:
    fleet = Fleet(cleanup, tmp_path, built / "shift.so", current)
    yield fleet
    (tmp_path / "ledger").write_text("".join(f"{it}\n" for it in fleet.ledger.attempts))
