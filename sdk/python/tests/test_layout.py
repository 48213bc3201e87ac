"""The samples that all three libraries share."""

import json
from pathlib import Path

import pytest
from quorate_locks import IncompatiblePath
from quorate_locks._layout import Record, is_in_latch_order, prefixes, queue
from quorate_locks._session import Evidence

SAMPLES = json.loads((Path(__file__).parents[2] / "layout-v1.json").read_text())


def parse(data):
    return Record.parse("/lock", "lock", data.encode(), version=0, mzxid=10)


@pytest.mark.parametrize("sample", SAMPLES["children"], ids=lambda it: it["name"])
def test_children_are_classified(sample):
    try:
        children = queue("/lock", [sample["name"]], parse('{"recipe":"lock"}'))
    except IncompatiblePath:
        assert sample["is"] == "refused"
    else:
        found = [("contender" if it.is_known else "unknown", it.number) for it in children] or [("ignored", None)]
        assert found == [(sample["is"], sample.get("number"))]


@pytest.mark.parametrize("sample", SAMPLES["companions"], ids=lambda it: it["name"])
def test_a_companion_is_not_a_contender(sample):
    assert (queue("/lock", [sample["name"]], parse("")) == []) == sample["is"]


@pytest.mark.parametrize("sample", SAMPLES["latchKeys"], ids=lambda it: it["why"])
def test_a_candidate_stays_only_if_a_latch_finds_the_same_order(sample):
    ahead = queue("/leader", sample["ahead"], Record("election", {}))
    assert prefixes("election", None, "", 0, ahead)[0] == f"latch-{sample['key']:010}-lock-"
    assert is_in_latch_order(ahead, sample["own"]) == sample["stays"]


@pytest.mark.parametrize("sample", SAMPLES["records"], ids=lambda it: it["data"])
def test_only_a_free_and_older_record_admits_the_fast_path(sample):
    try:
        record = parse(sample["data"])
    except IncompatiblePath:
        assert sample["is"] == "refused"
    else:
        assert ("fast" if record.admits(11) else "slow") == sample["is"]
        assert not record.admits(9)


def test_a_release_keeps_unknown_fields():
    sample = SAMPLES["release"]
    data = parse(sample["before"]).granted("b", "new", 4.5, None).released(sample["token"], "failed", "why").encode()
    assert data.startswith(b'{"recipe":"lock",')
    assert [it for it in sample["contains"] + sample["lacks"] if it.encode() in data] == sample["contains"]
    assert parse(data.decode()).has_release(sample["token"])
    assert not parse(data.decode()).has_release(sample["token"] + 1)


def test_a_heartbeat_confirms_only_what_the_leader_has_heard():
    evidence = Evidence(process_start=1)
    for beat in SAMPLES["heartbeats"]:
        evidence.add(beat["session"], beat["timeout"], beat["sent"], beat["answered"], beat["quorate"])
        assert evidence.latest.at == beat["confirms"], beat["why"]
