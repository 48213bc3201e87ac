"""Paths and bounded waiting."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
EXAMPLE = ROOT / "examples/billing"
LIMIT_S = 180
T = TypeVar("T")


def wait_for(event: str, poll: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + LIMIT_S
    while not (result := poll()):
        assert time.monotonic() < deadline, f"timed out waiting for {event}"
        time.sleep(0.1)
    return result
