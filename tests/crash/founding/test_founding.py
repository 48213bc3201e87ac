"""Runs each selected case in its own namespaces."""

import shutil

import pytest

from tests.support.fixtures import suite_options
from tests.support.product import USER_ENVIRONMENT, run_isolated

from .__main__ import PARSER, select
from .processes import PATIENCE_S


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    metafunc.parametrize("name", select(suite_options(metafunc.config, PARSER)))


@pytest.mark.timeout(15 * PATIENCE_S)
def test_case(name: str, pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> None:
    directory = suite_options(pytestconfig, PARSER).output.resolve() / name
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    # All workers of a run share the sources.
    temporary = tmp_path_factory.getbasetemp()
    sources = temporary.parent if hasattr(pytestconfig, "workerinput") else temporary
    # The case reads its settings from these, and does not pass them on.
    variables = {key: value for key, value in USER_ENVIRONMENT.items() if key.startswith("QUORATE_")}
    arguments = ["-m", "tests.crash.founding.cases", name, directory, sources]
    if summary := run_isolated(arguments, directory / "case.log", **variables).splitlines()[-1]:
        print(summary)
    shutil.rmtree(directory)
