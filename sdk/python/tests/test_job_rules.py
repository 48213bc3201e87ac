"""The job vectors that Rust and all three libraries share. sdk/README.md describes them."""

import json
from pathlib import Path

import pytest
from quorate_locks._rules import codec
from quorate_locks._rules.cadence import Cadence
from quorate_locks._rules.call import Call
from quorate_locks._rules.decide import decide
from quorate_locks._rules.history import History
from quorate_locks._rules.latest import Latest
from quorate_locks._rules.name import order
from quorate_locks._rules.record import Outcome, Record, Runner
from quorate_locks._rules.schedule import Schedule
from quorate_locks._rules.zone import Offsets

VECTORS = json.loads((Path(__file__).parents[2] / "jobs-v1.json").read_text())


def each(key):
    return pytest.mark.parametrize("vector", VECTORS[key], ids=lambda it: it.get("name"))


class Zones:
    def __init__(self, tzdata="all", own="UTC"):
        self._tables, self._own = VECTORS["tzdata"][tzdata], own

    def find(self, name):
        return codec.decode(Offsets | None, self._tables.get(name))

    def own(self):
        return self._own, Zones().find(self._own) or Offsets()


def load(stored, version):
    history, latest = (it and json.dumps(it).encode() for it in (stored.get("history"), stored.get("latest")))
    return Record(history and History.parse(history), Latest.parse(latest), version)


def dump(record):
    return {key: it and json.loads(it.encode()) for key, it in [("history", record.history), ("latest", record.latest)]}


def test_order():
    ranked = [(rank, order(name)) for rank, names in enumerate(VECTORS["order"]) for name in names]
    for rank, key in ranked:
        assert all((key < other, key == other) == (rank < it, rank == it) for it, other in ranked)


@each("periods")
def test_periods(vector):
    every, zone = codec.decode(Schedule, vector["every"]), Zones().find(vector["zone"]) or Offsets()
    assert Schedule.new(every.seconds, every.months, every.offset, vector["namesZone"]) == every
    period = every.period(every.index_at(vector["at"], zone))
    assert (period.name, period.index, period.span(zone).end) == (vector["name"], vector["index"], vector["end"])


@each("names")
def test_names(vector):
    every = codec.decode(Schedule, vector["every"])
    exact, shifted = every.named(vector["name"]), every.named_with_any_offset(vector["name"])
    assert (exact and exact.index, shifted and shifted.every.offset) == (vector["index"], vector["anyOffset"])


@each("histories")
def test_histories(vector):
    data = json.dumps(vector["history"]).encode()
    if vector["isValid"]:
        assert json.loads(History.parse(data).encode()) == vector["history"]
    else:
        with pytest.raises((ValueError, TypeError)):
            History.parse(data)


@each("cadences")
def test_cadences(vector):
    cadence = Cadence()
    for start, end, has_succeeded in vector["calls"]:
        cadence.on_call(start)
        if end is not None:
            cadence.on_return(end, has_succeeded)
    cadence.on_call(vector["nowMs"])
    assert cadence.expects_another(vector["leftMs"]) == vector["expectsAnother"]


def replay_call(record, step):
    call, runner = codec.decode(Call, step["call"]), codec.decode(Runner | None, step.get("runner"))
    verdict = decide(record, call, step["nowMs"], runner, Zones(step["tzdata"], step["ownZone"]))
    kind = type(verdict.decision).__name__
    assert {"notices": []} | step["verdict"] == {
        "decision": {"kind": kind[0].lower() + kind[1:], **vars(verdict.decision)},
        "period": verdict.period,
        "leftMs": verdict.left_ms,
        "notices": [it._asdict() for it in verdict.notices],
    }


def replay_finish(record, step):
    outcome, runner = step["outcome"], codec.decode(Runner, step["runner"])
    outcome = Outcome(outcome) if isinstance(outcome, str) else Outcome("failed", outcome["failed"])
    assert record.finish(step["finish"], runner, outcome, step["tookMs"]) == step["isRecorded"]


@each("traces")
def test_traces(vector):
    stored, version = dump(Record()), 0
    for step in vector["steps"]:
        if "load" in step or "write" in step:
            version = step["version"]
            stored = dump(load(step.get("load") or {**stored, "latest": step.get("write")}, version))
        elif "call" in step or "finish" in step:
            record = load(before := stored, version)
            (replay_call if "call" in step else replay_finish)(record, step)
            stored = dump(record)
            version += stored["latest"] != before["latest"]
            assert (stored != before) == step["hasChanged"], step
        if "record" in step:
            assert stored == dump(Record()) | step["record"]
