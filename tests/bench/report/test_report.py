import json
import math
from pathlib import Path

import pytest

from tests.bench.report.samples import Samples, number, spread
from tests.bench.report.tables import FREE_LOCK, fill, locks


@pytest.mark.parametrize(
    ("value", "text"),
    [(0, "0"), (0.456, "0.46"), (1.25, "1.2"), (6, "6"), (9.97, "10"), (26.44, "26.4"), (51_149, "51,100")],
)
def test_a_number_is_rounded(value, text):
    assert number(value) == text


def test_a_failed_round_counts_as_the_worst():
    assert spread([3, 1, 2]) == "2 (1 to 3)"
    assert spread([math.inf, 1, 2]) == "2 (1 to failed)"
    assert spread([math.inf, 1, math.inf]) == "failed (1 to failed)"


def test_samples_keep_their_order_and_a_missing_figure_is_an_error(tmp_path):
    file = tmp_path / "part.jsonl"
    file.write_text("\n".join(json.dumps({"system": "etcd", "figure": "ms", "value": it}) for it in [2, None, 1]))
    assert Samples(file).of("etcd", "ms") == [2, math.inf, 1]
    with pytest.raises(LookupError):
        Samples(file).of("Quorate", "ms")


def test_the_lock_table_adds_up_the_languages_and_keeps_the_locks_apart(tmp_path: Path) -> None:
    def part(figure: str, *values: tuple[str, int]) -> Samples:
        file = tmp_path / "part.jsonl"
        file.write_text("\n".join(json.dumps({"system": it, "figure": figure, "value": n}) for it, n in values))
        return Samples(file)

    libraries = [("python library", 0), ("go library", 1), ("java library", 2)]
    plain = [("python plain", 10), ("go plain", 9), ("java plain", 8)]
    run = {
        "overlaps": part("overlaps", ("quorate lock", 0), ("kazoo Lock", 100)),
        "overrun-commands": part("overlaps", ("quorate lock", 1), ("kazoo Lock", 99)),
        "overrun-libraries": part("overlaps", *libraries, *plain),
        "holders": part("stopped", ("library", 0), ("library", 1), ("plain", 0), ("plain", 0)),
        "zones-zookeeper": part(FREE_LOCK, ("Quorate", 5), ("ZooKeeper", 20)),
    }
    assert [it.strip("| ").split(" | ")[1:] for it in locks(run).splitlines()[2:]] == [
        ["0 of 100", "100 of 100"],
        ["1 of 100", "99 of 100"],
        ["3 of 30", "27 of 30"],
        ["1 of 2", "0 of 2"],
        ["5", "20"],
    ]


def test_only_the_measured_blocks_of_a_page_change():
    page = "before\n<!-- measured: a -->\nold\n<!-- end -->\nbetween\n<!-- measured: b -->\n<!-- end -->\n"
    blocks = {"a": r"new \1", "b": "second"}
    filled = fill(page, blocks)
    assert [it for it in filled.splitlines() if it and "<!--" not in it] == ["before", r"new \1", "between", "second"]
    assert fill(filled, blocks) == filled
