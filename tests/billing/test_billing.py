"""Stalls a holder inside an SQL statement, injects a fault, and judges the services by the database's rows."""

import signal
from http.client import HTTPConnection
from typing import Any

import pytest
from database import CANCELLED, OK, STALE_TOKEN, Database
from fleet import Fleet, Instance, receive
from quorate_locks.testing import Ensemble
from servers import freeze_for_a_session_timeout, watchers
from support import wait_for

CHARGED, NOTHING_DUE = (200, b'{"charged":true}'), (200, b'{"charged":false}')


def stall_leader(fleet: Fleet, database: Database, step: str = "charge_order") -> tuple[Instance, Any]:
    database.close_gate(step)
    database.add_subscribers()
    call = database.stalled_call(step)
    return fleet.instances[call.instance], call


def stall_request(instance: Instance, database: Database) -> tuple[HTTPConnection, Any]:
    """The leader must be stalled in due_orders, or it could take the order first."""
    database.close_gate("charge_order")
    return instance.pay(database.add_order()), database.stalled_call("charge_order")


def await_waiter(ensemble: Ensemble, database: Database, call: Any) -> None:
    wait_for("a waiter", lambda: database.overlaps() or watchers(ensemble, f"/billing/orders/{call.order_id}"))
    assert database.rows("TABLE overlapping") == []


def judge(database: Database, may_overlap: Any = None) -> None:
    """Billing continues, every subscriber pays once, and no grant overlaps except that of the given call."""
    database.add_subscribers()
    database.await_billing()
    assert database.wrong_totals() == []
    assert database.overlaps() <= ({(may_overlap.order_id, may_overlap.token)} if may_overlap else set())


def assert_recovers(instance: Instance, fleet: Fleet, database: Database) -> None:
    """Shuts down the other instances, so that this one has to lead."""
    for other in fleet.others(instance.name):
        other.process.terminate()
        other.await_exit()
    database.add_subscribers()
    database.await_billing()
    assert instance.is_live()


def test_concurrent_requests_charge_once(fleet: Fleet, database: Database) -> None:
    instances = fleet.start(3)
    stall_leader(fleet, database, "due_orders")
    for _ in range(3):
        order = database.add_order()
        requests = [instance.pay(order) for instance in instances * 10]
        assert sorted(map(receive, requests)) == [NOTHING_DUE] * 29 + [CHARGED]
    [(status, identity)] = {receive(instance.send("GET", "/leader")) for instance in instances}
    assert status == 200 and identity
    database.open_gate("due_orders")
    judge(database)


def test_a_failed_pass_is_retried_after_a_second(fleet: Fleet, database: Database) -> None:
    fleet.start(1)
    _, call = stall_leader(fleet, database, "due_orders")
    database.await_row("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'")
    assert database.outcome(call) == CANCELLED
    retry = database.await_row(
        """SELECT next.period, next.began - failed.ended AS delay
        FROM calls failed JOIN calls next ON next.id > failed.id WHERE failed.id = %s ORDER BY next.id""",
        call.id,
    )
    assert retry.period == call.period
    assert 0.9 < retry.delay.total_seconds() < 2
    judge(database)


def test_a_partitioned_leader_cancels_its_charge_in_time(fleet: Fleet, database: Database) -> None:
    fleet.start(3)
    leader, call = stall_leader(fleet, database)
    leader.link.freeze()
    judge(database)
    assert database.outcome(call) == CANCELLED
    leader.link.heal()
    assert_recovers(leader, fleet, database)
    judge(database)


def test_a_partitioned_request_fails_and_the_leader_charges(fleet: Fleet, database: Database) -> None:
    fleet.start(3)
    leader, _ = stall_leader(fleet, database, "due_orders")
    holder = fleet.others(leader.name)[0]
    request, call = stall_request(holder, database)
    database.open_gate("due_orders")
    holder.link.cut()
    judge(database)
    assert database.outcome(call) == CANCELLED
    assert receive(request)[0] == 503


def test_a_frozen_server_stops_no_work(fleet: Fleet, database: Database, ensemble: Ensemble) -> None:
    fleet.start(3)
    _, call = stall_leader(fleet, database)
    # This includes the holder's server and the ensemble's leader.
    for address in ensemble.connect.split(","):
        freeze_for_a_session_timeout(ensemble, address)
    database.open_gate("charge_order")
    assert database.outcome(call) == OK
    judge(database)
    assert database.rows("SELECT * FROM grants WHERE order_id = 0 AND began > %s", call.began) == []


def test_sigterm_cancels_the_leader_before_it_releases(fleet: Fleet, database: Database, ensemble: Ensemble) -> None:
    fleet.start(3)
    leader, call = stall_leader(fleet, database)
    rival = fleet.others(leader.name)[0].pay(call.order_id)
    await_waiter(ensemble, database, call)
    leader.process.terminate()
    leader.await_exit()
    judge(database)
    assert database.outcome(call) == CANCELLED
    assert receive(rival) == CHARGED


def test_sigterm_ends_a_wait_and_lets_a_request_finish(fleet: Fleet, database: Database, ensemble: Ensemble) -> None:
    fleet.start(3)
    leader, _ = stall_leader(fleet, database, "due_orders")
    holder = fleet.others(leader.name)[0]
    request, call = stall_request(holder, database)
    database.open_gate("due_orders")
    await_waiter(ensemble, database, call)
    leader.process.terminate()
    leader.await_exit()
    holder.process.terminate()
    wait_for("the shutdown to begin", lambda: not holder.is_live())
    database.open_gate("charge_order")
    assert receive(request) == CHARGED
    holder.await_exit()
    judge(database)


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "paused"])
def test_the_token_rejects_a_late_charge(fleet: Fleet, database: Database, fault: signal.Signals) -> None:
    fleet.start(3)
    leader, call = stall_leader(fleet, database)
    leader.signal_group(fault)
    database.await_billing()
    database.open_gate("charge_order")
    assert database.outcome(call) == STALE_TOKEN
    # The process could not cancel its statement. This also proves that a rejected token hides no overlap.
    assert database.overlaps() == {(call.order_id, call.token)}
    if fault == signal.SIGSTOP:
        leader.signal_group(signal.SIGCONT)
        assert_recovers(leader, fleet, database)
    judge(database, may_overlap=call)


def test_a_holder_paused_after_its_claim_does_not_charge(fleet: Fleet, database: Database) -> None:
    fleet.start(3)
    leader, call = stall_leader(fleet, database, "claim_order")
    leader.signal_group(signal.SIGSTOP)
    database.open_gate("claim_order")
    assert database.outcome(call) == OK
    database.await_billing()
    leader.signal_group(signal.SIGCONT)
    assert_recovers(leader, fleet, database)
    # The resumed work can send a statement before its stop signal arrives.
    judge(database, may_overlap=call)


def test_a_fleet_adopts_the_library_one_instance_at_a_time(
    fleet: Fleet, database: Database, ensemble: Ensemble, monkeypatch: pytest.MonkeyPatch
) -> None:
    def contend(old: Instance, new: Instance) -> Instance:
        """Makes each instance wait for the other's lock, and returns the leader."""
        leader, _ = stall_leader(fleet, database, "due_orders")
        for holder, waiter in ((old, new), (new, old)):
            request, call = stall_request(holder, database)
            rival = waiter.pay(call.order_id)
            await_waiter(ensemble, database, call)
            database.open_gate("charge_order")
            assert receive(request)[0] == receive(rival)[0] == 200
        database.open_gate("due_orders")
        judge(database)
        return leader

    def replace(instance: Instance, *, plain: bool = False) -> Instance:
        instance.kill()
        database.add_subscribers()
        [replacement] = fleet.start(1, plain=plain)
        judge(database)
        return replacement

    monkeypatch.setenv("SHARE_WITH_KAZOO", "1")
    [first] = fleet.start(1, plain=True)
    judge(database)
    second, third = fleet.start(2, plain=True)
    third = replace(third)
    assert contend(first, third) is first
    second = replace(second)
    # A restart moves the last plain candidate behind the new ones.
    first = replace(first, plain=True)
    assert contend(first, second) is not first
    replace(first)
