"""Each test in test_billing.py gets a new ensemble, database and fleet, once per language."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from database import Database, run_postgres
from fleet import INTERVAL, SERVICES, Fleet, build
from quorate_locks.testing import Ensemble

from tests.support.product import QUORATE


@pytest.fixture(scope="session", params=list(SERVICES))
def language(request: pytest.FixtureRequest) -> str:
    build(request.param)
    return str(request.param)


@pytest.fixture(scope="session")
def postgres_port() -> Iterator[int]:
    with run_postgres() as port:
        yield port


@pytest.fixture
def database(postgres_port: int) -> Iterator[Database]:
    with closing(Database(postgres_port)) as database:
        yield database


@pytest.fixture
def ensemble() -> Iterator[Ensemble]:
    with Ensemble(binary=QUORATE) as ensemble:
        yield ensemble


@pytest.fixture
def one_second_periods(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(INTERVAL, "1")


@pytest.fixture
def fleet(language: str, ensemble: Ensemble, database: Database, tmp_path: Path) -> Iterator[Fleet]:
    with closing(Fleet(language, ensemble, database, tmp_path)) as fleet:
        yield fleet
