"""Orders the names of periods, and reads the numbers in them."""

import functools
import re


@functools.lru_cache(maxsize=1024)
def order(name: str) -> tuple[tuple[str, int, str], ...]:
    """Returns a sort key that compares embedded numbers by value: 2026-W9 equals 2026-W09, and is before 2026-W10."""
    parts = re.findall(r"([0-9]+)|(.)", name, re.DOTALL)
    return tuple((other or "0", len(digits.lstrip("0")), digits.lstrip("0")) for digits, other in parts)


def numbers(name: str) -> list[int] | None:
    """Returns the numbers in `name`, or None if one has more than four significant digits."""
    found = [digits for first, _, digits in order(name) if first == "0"]
    return [int(it or 0) for it in found] if all(len(it) <= 4 for it in found) else None
