"""The behaviour vectors that Rust and all three libraries share. sdk/README.md describes them."""

import json
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from quorate_locks import Lock
from quorate_locks._session import Evidence
from quorate_locks._silence import Silence
from quorate_locks._tenure import Tenure

VECTORS = json.loads((Path(__file__).parents[2] / "behaviour-v1.json").read_text())


def each(key):
    return pytest.mark.parametrize("vector", VECTORS[key], ids=lambda it: it.get("name"))


@each("lease")
def test_lease(vector):
    evidence = Evidence(process_start=0)
    for beat in vector["heartbeats"]:
        evidence.add(1, beat["timeout"], beat["sent"], beat["answered"], vector["server"] == "quorate")
        assert evidence.latest.at + evidence.latest.timeout_s == beat["leaseEnd"]


@each("stop")
def test_stop_signal(vector, monkeypatch):
    check, events = vector["checks"][0], set()
    for module in ("_tenure", "_session"):
        monkeypatch.setattr(f"quorate_locks.{module}.now", lambda: check["at"])
    # The client is never started, so only this test runs the tenure.
    tenure = Tenure(Lock(KazooClient(), "/lock", exit_on_overrun=False)._target)
    tenure.token = tenure.owner = 1
    tenure.has_begun, tenure.runtime.connection.negotiated_s = True, vector["timeout"]
    tenure.session.has_ended = lambda _: "session-ended" in events
    confirmed = 0
    for check in vector["checks"]:
        confirmed = check.get("confirmed", confirmed)
        tenure.session._evidence.add(1, vector["timeout"], confirmed, confirmed, is_quorate=True)
        events.add(check.get("event"))
        tenure.target.is_shut_down = "stop" in events
        tenure.supervise()
        states = {"overrun": tenure.is_overdue, "lost": tenure.loss, "stopping": tenure.stopping.is_sent, "held": True}
        assert next(filter(states.get, states)) == check["state"], check


@each("silence")
def test_silence(vector):
    silence, times = Silence(), {"probe": [], "move": [], None: []}
    for span in vector["spans"]:
        if span.get("confirmed"):
            silence.moves = 0
        for at in range(span["from"], span["until"], 100):
            times[silence.observe(at, span["link"], span["answers"] == "other", vector["timeout"])].append(at)
    assert (times["probe"], times["move"]) == (vector["probes"], vector["moves"])
