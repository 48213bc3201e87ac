"""The `quorate` fixture, which pytest loads when this package is installed."""

from collections.abc import Iterator

import pytest

from .testing import Ensemble


@pytest.fixture
def quorate() -> Iterator[Ensemble]:
    """Three fresh servers for one test."""
    with Ensemble() as ensemble:
        yield ensemble
