"""The measurements of a run, and the medians and ranges that the manual shows."""

import json
import math
import statistics
from collections.abc import Iterable
from pathlib import Path


class Samples:
    """The values of one part of the run, in the order of their rounds. A failed round is infinite."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._values: dict[tuple[str, str], list[float]] = {}
        for sample in map(json.loads, file.read_text().splitlines()):
            value = math.inf if sample["value"] is None else sample["value"]
            self._values.setdefault((sample["system"].lower(), sample["figure"]), []).append(value)

    def of(self, system: str, figure: str) -> list[float]:
        if values := self._values.get((system.lower(), figure)):
            return values
        raise LookupError(f"{self._file} has no value of {figure!r} for {system}: delete the file and run again")

    def cell(self, system: str, figure: str) -> str:
        return spread(self.of(system, figure))


def number(value: float) -> str:
    """Rounds to three significant digits, or two below 10: more would only show noise."""
    if math.isinf(value):
        return "failed"
    if value == 0:
        return "0"
    digits = (2 if value >= 10 else 1) - math.floor(math.log10(value))
    rounded = round(value, digits)
    return f"{rounded:,.{0 if rounded == int(rounded) else digits}f}"


def spread(values: Iterable[float]) -> str:
    """Formats the median with its range."""
    ordered = sorted(values)
    low, middle, high = (number(it) for it in [ordered[0], statistics.median(ordered), ordered[-1]])
    return middle if low == high else f"{middle} ({low} to {high})"


def table(columns: list[str], rows: Iterable[list[str]]) -> str:
    lines = [columns, ["---"] + ["---:"] * (len(columns) - 1), *rows]
    return "\n".join(f"| {' | '.join(it)} |" for it in lines)
