"""Paths and bounded waiting."""

import time
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
EXAMPLE = ROOT / "examples/billing"
LIMIT_S = 180


def wait_for[T](event: str, poll: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + LIMIT_S
    while not (result := poll()):
        assert time.monotonic() < deadline, f"timed out waiting for {event}"
        time.sleep(0.1)
    return result
