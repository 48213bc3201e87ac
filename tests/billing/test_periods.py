"""Takes each service through a rollout with new addresses, a two-minute outage and a crash in mid-period.

Each language runs this file as a script in its own namespaces. All run concurrently, so their outages coincide.
"""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from database import CANCELLED, STALE_TOKEN, Database, run_postgres
from fleet import INTERVAL, SERVICES, Service, build
from named_servers import CONNECT, NAMES, NamedServers
from support import wait_for

from tests.support.product import run_isolated

OUTAGE_S, RESUME_S = 120, 2
# Go's resolver caches /etc/hosts for 5 s, though not DNS. Each step of the rollout outlasts that.
PERIODS_PER_STEP = 7

# The periods that had a charge after a later period had begun.
LATE_PERIODS = """
    SELECT DISTINCT orders.period FROM orders JOIN calls charge ON charge.order_id = orders.id AND charge.outcome = 'ok'
    WHERE EXISTS (SELECT FROM calls later WHERE later.period > orders.period AND later.began < charge.ended)
"""


class Scenario:
    def __init__(self, cleanup: ExitStack, language: str, directory: Path) -> None:
        self._database = cleanup.enter_context(closing(Database(cleanup.enter_context(run_postgres()))))
        self._servers = NamedServers(cleanup, directory)
        self._servers.start(*NAMES)
        self._services = {}
        for name in ("a", "b", "c"):
            self._services[name] = Service(name, SERVICES[language], CONNECT, self._database.url, directory)
            cleanup.callback(self._services[name].kill)
        for name, service in self._services.items():
            wait_for(f"{name} to start", service.is_live)
        # Another language's startup would take the CPU during this one's measurements.
        (directory / "starting").unlink()
        wait_for("the other languages to start", lambda: not list(directory.parent.glob("*/starting")))
        self._database.await_periods(3)
        self._interrupted: list[str] = []

    def roll_out(self) -> list[float]:
        """Returns for each step the time from a session with a remaining server to the next charge."""
        delays = []
        for number in NAMES:
            self._servers.stop_and_readdress(number)
            delays.append(self._resume(self._servers.first_session(*NAMES.keys() - {number})))
            self._servers.start(number)
            self._database.await_periods(PERIODS_PER_STEP)
        self._servers.assert_old_addresses_are_unused()
        return delays

    def outage(self) -> float:
        """Returns the time from the first session to the next charge."""
        call = self._stall()
        self._servers.kill()
        ends = time.monotonic() + OUTAGE_S
        assert self._database.outcome(call) == CANCELLED
        self._database.open_gate("charge_order")
        time.sleep(ends - time.monotonic())
        assert self._database.rows("SELECT * FROM calls WHERE id > %s", call.id) == []
        delay = self._resume(self._servers.start(*NAMES))
        self._database.await_periods(3)
        return delay

    def crash(self) -> float:
        """Returns the time from the crash to the next charge, which includes the session timeout."""
        call = self._stall()
        self._services.pop(call.instance).kill()
        delay = self._resume(time.time())
        self._database.open_gate("charge_order")
        assert self._database.outcome(call) == STALE_TOKEN
        assert self._database.overlaps() == {(call.order_id, call.token)}
        return delay

    def judge(self) -> None:
        """Every period is charged once and in order, also those of the outage. Only an interrupted one runs twice."""
        self._database.await_billing()
        assert self._database.wrong_charges() == []
        assert self._database.repeated_periods() == self._interrupted
        assert self._database.rows(LATE_PERIODS) == []
        assert all(service.is_live() for service in self._services.values())
        print(len(self._database.rows("SELECT DISTINCT period FROM orders")), "periods were billed")

    def _stall(self) -> Any:
        self._database.close_gate("charge_order")
        call = self._database.stalled_call("charge_order")
        self._interrupted.append(self._database.period_of(call))
        return call

    def _resume(self, since: float) -> float:
        """Returns the time from `since` to the end of the next charge."""
        sql = "SELECT ended FROM calls WHERE step = 'charge_order' AND outcome = 'ok' AND began > %s ORDER BY id"
        charge = self._database.await_row(sql, datetime.fromtimestamp(since, UTC))
        return round(float(charge.ended.timestamp()) - since, 2)


def run_scenario(language: str, directory: Path) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with ExitStack() as cleanup:
        scenario = Scenario(cleanup, language, directory)
        delays = {"rollout": scenario.roll_out(), "outage": scenario.outage(), "crash": scenario.crash()}
        (directory / "delays.json").write_text(json.dumps(delays))
        scenario.judge()


@pytest.fixture(scope="module")
def scenarios(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Any]]:
    """Starts the scenario of each selected language, and yields the futures of their delays."""

    def run(language: str, directory: Path) -> Any:
        try:
            run_isolated([__file__, language, directory], directory / "scenario.log", **{INTERVAL: "1"})
        finally:
            (directory / "starting").unlink(missing_ok=True)
        return json.loads((directory / "delays.json").read_text())

    selected = [it.callspec.params for it in request.session.items if hasattr(it, "callspec")]
    languages = [it for it in SERVICES if {"service": it} in selected]
    root = tmp_path_factory.mktemp("periods")
    for language in languages:
        build(language)
        (root / language).mkdir()
        (root / language / "starting").touch()
    with ThreadPoolExecutor(len(languages)) as pool:
        yield {it: pool.submit(run, it, root / it) for it in languages}


@pytest.mark.parametrize("service", SERVICES)
def test_each_period_is_billed_once(service: str, scenarios: dict[str, Future[Any]]) -> None:
    scenarios[service].result()


@pytest.mark.parametrize("service", SERVICES)
def test_work_resumes_with_the_ensemble(service: str, scenarios: dict[str, Future[Any]]) -> None:
    delays = scenarios[service].result()
    print(f"{service}: seconds until the next charge: {delays}")
    assert max(*delays["rollout"], delays["outage"]) <= RESUME_S


if __name__ == "__main__":
    run_scenario(sys.argv[1], Path(sys.argv[2]))
