"""Stalls a holder inside an SQL statement, injects a fault, and judges the services by the database's rows."""

import signal
import time
from datetime import date
from http.client import HTTPConnection
from typing import Any

import pytest
from database import CANCELLED, OK, STALE_TOKEN, Database
from fleet import INTERVAL, Fleet, Instance, receive
from quorate_locks.testing import Ensemble
from servers import freeze_for_a_session_timeout, watchers
from support import wait_for

CHARGED, NOTHING_DUE = (200, b'{"charged":true}'), (200, b'{"charged":false}')
OUTAGE_S = 20

pytestmark = pytest.mark.usefixtures("one_second_periods")


def stall_runner(fleet: Fleet, database: Database, step: str = "charge_order") -> tuple[Instance, Any]:
    database.close_gate(step)
    call = database.stalled_call(step)
    return fleet.instances[call.instance], call


def stall_request(instance: Instance, database: Database) -> tuple[HTTPConnection, Any]:
    """The job must be stalled in due_orders. The request is for a new order of that period."""
    order = database.add_order(database.stalled_call("due_orders").period)
    database.close_gate("charge_order")
    return instance.pay(order), database.stalled_call("charge_order")


def await_waiter(ensemble: Ensemble, database: Database, call: Any) -> None:
    wait_for("a waiter", lambda: database.overlaps() or watchers(ensemble, f"/billing/orders/{call.order_id}"))
    assert database.rows("TABLE overlapping") == []


def judge(database: Database, may_overlap: Any = None) -> None:
    """Billing continues, every period is paid once, and no grant overlaps except that of the given call."""
    database.await_billing()
    assert database.wrong_charges() == []
    assert database.overlaps() <= ({(may_overlap.order_id, may_overlap.token)} if may_overlap else set())


def assert_recovers(instance: Instance, fleet: Fleet, database: Database) -> None:
    """Shuts down the other instances, so that this one has to run the job."""
    for other in fleet.others(instance.name):
        other.process.terminate()
        other.await_exit()
    database.await_billing()
    assert instance.is_live()


def test_concurrent_requests_charge_once(fleet: Fleet, database: Database) -> None:
    instances = fleet.start(3)
    _, call = stall_runner(fleet, database, "due_orders")
    for _ in range(3):
        order = database.add_order(call.period)
        requests = [instance.pay(order) for instance in instances * 10]
        assert sorted(map(receive, requests)) == [NOTHING_DUE] * 29 + [CHARGED]
    database.open_gate("due_orders")
    judge(database)
    assert database.repeated_periods() == []


def test_a_failed_run_is_retried_after_the_delay(fleet: Fleet, database: Database) -> None:
    fleet.start(1)
    _, call = stall_runner(fleet, database, "due_orders")
    database.await_row("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'")
    assert database.outcome(call) == CANCELLED
    retry = database.await_row(
        """SELECT next.began - failed.ended AS delay FROM calls failed JOIN calls next USING (period)
        WHERE failed.id = %s AND next.id > failed.id""",
        call.id,
    )
    # The host that has failed waits for one more second. The library's default would be 30 s.
    assert 0.9 < retry.delay.total_seconds() < 5
    judge(database)
    assert database.repeated_periods() == [call.period]


def test_periods_without_any_instance_are_billed_later(fleet: Fleet, database: Database) -> None:
    [first] = fleet.start(1)
    judge(database)
    first.process.terminate()
    first.await_exit()
    # Only time makes a period pass.
    time.sleep(3)
    fleet.start(1)
    judge(database)


def test_an_instance_starts_during_an_outage(fleet: Fleet, database: Database) -> None:
    [instance] = fleet.start(1, partitioned=True)
    assert database.rows("TABLE calls") == []
    instance.link.heal()
    judge(database)


def test_a_daily_run_outlasts_an_outage(fleet: Fleet, database: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(INTERVAL)
    database.close_gate("due_orders")
    instances = fleet.start(2)
    call = database.stalled_call("due_orders")
    assert date.fromisoformat(call.period)
    fleet.instances[call.instance].link.freeze()
    time.sleep(OUTAGE_S)
    fleet.instances[call.instance].link.heal()
    database.open_gate("due_orders")
    assert database.outcome(call) == OK
    wait_for("the day's charges", lambda: len(database.rows("TABLE charges")) >= 2)
    assert all(it.is_live() for it in instances)
    assert database.repeated_periods() == database.wrong_charges() == []


def test_a_partitioned_runner_cancels_its_charge_in_time(fleet: Fleet, database: Database) -> None:
    fleet.start(3)
    runner, call = stall_runner(fleet, database)
    runner.link.freeze()
    judge(database)
    assert database.outcome(call) == CANCELLED
    runner.link.heal()
    assert_recovers(runner, fleet, database)
    judge(database)


def test_a_partitioned_request_fails_and_the_job_charges(fleet: Fleet, database: Database) -> None:
    fleet.start(3)
    runner, _ = stall_runner(fleet, database, "due_orders")
    holder = fleet.others(runner.name)[0]
    request, call = stall_request(holder, database)
    database.open_gate("due_orders")
    holder.link.cut()
    judge(database)
    assert database.outcome(call) == CANCELLED
    assert receive(request)[0] == 503


def test_a_frozen_server_stops_no_work(fleet: Fleet, database: Database, ensemble: Ensemble) -> None:
    fleet.start(3)
    _, call = stall_runner(fleet, database)
    # This includes the holder's server and the ensemble's leader.
    for address in ensemble.connect.split(","):
        freeze_for_a_session_timeout(ensemble, address)
    database.open_gate("charge_order")
    assert database.outcome(call) == OK
    judge(database)
    assert database.repeated_periods() == []


def test_sigterm_cancels_the_runner_before_it_releases(fleet: Fleet, database: Database, ensemble: Ensemble) -> None:
    fleet.start(3)
    runner, call = stall_runner(fleet, database)
    rival = fleet.others(runner.name)[0].pay(call.order_id)
    await_waiter(ensemble, database, call)
    runner.process.terminate()
    runner.await_exit()
    judge(database)
    assert database.outcome(call) == CANCELLED
    assert receive(rival) == CHARGED


def test_sigterm_ends_a_wait_and_lets_a_request_finish(fleet: Fleet, database: Database, ensemble: Ensemble) -> None:
    fleet.start(3)
    runner, _ = stall_runner(fleet, database, "due_orders")
    holder = fleet.others(runner.name)[0]
    request, call = stall_request(holder, database)
    database.open_gate("due_orders")
    await_waiter(ensemble, database, call)
    runner.process.terminate()
    runner.await_exit()
    holder.process.terminate()
    wait_for("the shutdown to begin", lambda: not holder.is_live())
    database.open_gate("charge_order")
    assert receive(request) == CHARGED
    holder.await_exit()
    judge(database)


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "paused"])
def test_the_token_rejects_a_late_charge(fleet: Fleet, database: Database, fault: signal.Signals) -> None:
    fleet.start(3)
    runner, call = stall_runner(fleet, database)
    runner.signal_group(fault)
    database.await_billing()
    database.open_gate("charge_order")
    assert database.outcome(call) == STALE_TOKEN
    # The process could not cancel its statement. This also proves that a rejected token hides no overlap.
    assert database.overlaps() == {(call.order_id, call.token)}
    if fault == signal.SIGSTOP:
        runner.signal_group(signal.SIGCONT)
        assert_recovers(runner, fleet, database)
    judge(database, may_overlap=call)


def test_a_holder_paused_after_its_claim_does_not_charge(fleet: Fleet, database: Database) -> None:
    fleet.start(3)
    runner, call = stall_runner(fleet, database, "claim_order")
    runner.signal_group(signal.SIGSTOP)
    database.open_gate("claim_order")
    assert database.outcome(call) == OK
    database.await_billing()
    runner.signal_group(signal.SIGCONT)
    assert_recovers(runner, fleet, database)
    # The resumed work can send a statement before its stop signal arrives.
    judge(database, may_overlap=call)


def test_order_locks_are_shared_with_the_plain_recipe(
    fleet: Fleet, database: Database, ensemble: Ensemble, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SHARE_WITH_KAZOO", "1")
    [old], [new] = fleet.start(1, plain=True), fleet.start(1)
    stall_runner(fleet, database, "due_orders")
    for holder, waiter in ((old, new), (new, old)):
        request, call = stall_request(holder, database)
        rival = waiter.pay(call.order_id)
        await_waiter(ensemble, database, call)
        database.open_gate("charge_order")
        assert receive(request)[0] == receive(rival)[0] == 200
    database.open_gate("due_orders")
    judge(database)
