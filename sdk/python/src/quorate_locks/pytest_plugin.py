"""The `quorate` fixture, which pytest loads when this package is installed."""

import os
from collections.abc import Iterator

import pytest

from . import _overrun
from .testing import Ensemble


def pytest_configure(config: pytest.Config) -> None:
    """Keeps the reason for an overrun visible: pytest's captured output is lost when the process exits."""
    previous, _overrun.stderr = _overrun.stderr, os.dup(2)

    def restore() -> None:
        copy, _overrun.stderr = _overrun.stderr, previous
        os.close(copy)

    config.add_cleanup(restore)


@pytest.fixture
def quorate() -> Iterator[Ensemble]:
    """Three fresh servers for one test."""
    with Ensemble() as ensemble:
        yield ensemble
