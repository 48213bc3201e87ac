"""A temporary PostgreSQL server, and the test's view of the example's tables and of recorder.sql."""

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import psycopg
from psycopg.rows import namedtuple_row
from support import EXAMPLE, HERE, wait_for

from tests.support.product import free_port

OK, CANCELLED, STALE_TOKEN = "ok", "57014", "QT001"


@contextmanager
def run_postgres() -> Iterator[int]:
    """Runs Debian's PostgreSQL, and yields its port."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"), default=None)
    assert programs, "cannot find PostgreSQL: run .ci/setup"
    user = "postgres" if os.getuid() == 0 else None
    with tempfile.TemporaryDirectory() as data:
        if user:
            shutil.chown(data, user)
        initdb = [f"{programs}/initdb", "--no-sync", "--auth=trust", "--username=postgres", data]
        subprocess.run(initdb, user=user, cwd=data, check=True, stdout=subprocess.DEVNULL)
        port = free_port()
        address = ["-h", "127.0.0.1", "-p", str(port)]
        command = [f"{programs}/postgres", "-F", "-D", data, "-k", data, "--jit=off", *address]
        with subprocess.Popen(command, user=user, cwd=data, env={"PGUSER": "postgres"}) as server:
            try:
                wait_for(
                    "PostgreSQL", lambda: subprocess.call([f"{programs}/pg_isready", "-qUpostgres", *address]) == 0
                )
                yield port
            finally:
                server.send_signal(signal.SIGINT)


class Database:
    """A new database, which replaces the previous test's."""

    def __init__(self, port: int) -> None:
        self.url = f"postgresql://127.0.0.1:{port}/billing?user=postgres&sslmode=disable"
        with psycopg.connect(self.url, dbname="postgres", autocommit=True) as admin:
            admin.execute("DROP DATABASE IF EXISTS billing (FORCE)")
            admin.execute("CREATE DATABASE billing")
        self._connection = psycopg.connect(self.url, autocommit=True, row_factory=namedtuple_row)
        for script in (EXAMPLE / "schema.sql", HERE / "recorder.sql"):
            self._connection.execute(script.read_text())
        self.rows("INSERT INTO subscribers (cents, since) VALUES (101, '-infinity'), (102, '-infinity')")

    def close(self) -> None:
        print("the last calls:", *self.rows("SELECT calls::text FROM calls ORDER BY id DESC LIMIT 60"), sep="\n")
        self._connection.close()

    def rows(self, sql: str, *parameters: object) -> list[Any]:
        cursor = self._connection.execute(sql, parameters)
        return cursor.fetchall() if cursor.description else []

    def await_row(self, sql: str, *parameters: object) -> Any:
        return wait_for(f"{sql} {parameters}", lambda: self.rows(sql, *parameters))[0]

    def add_order(self, period: str) -> int:
        """Adds an order to a period, for a subscriber who gets no others."""
        sql = """WITH added AS (INSERT INTO subscribers (cents, since) VALUES (999, 'infinity') RETURNING id, cents)
            INSERT INTO orders (subscriber, cents, period) SELECT *, %s FROM added RETURNING id"""
        return int(self.await_row(sql, period).id)

    def close_gate(self, step: str) -> None:
        self.rows("INSERT INTO gates VALUES (%s)", step)

    def open_gate(self, step: str) -> None:
        self.rows("DELETE FROM gates WHERE step = %s", step)

    def stalled_call(self, step: str) -> Any:
        return self.await_row("SELECT calls.* FROM calls JOIN gates ON call = id WHERE gates.step = %s", step)

    def outcome(self, call: Any) -> str:
        return str(self.await_row("SELECT outcome FROM calls WHERE id = %s AND ended IS NOT NULL", call.id).outcome)

    def await_periods(self, count: int) -> datetime:
        """Waits until the job is past the next `count` periods of one second, and returns the time that it has passed.

        A long backlog takes its time on a busy machine, so the wait fails only if the job makes no progress.
        """
        end, reached = datetime.now(UTC) + timedelta(seconds=count), datetime.fromtimestamp(0, UTC)
        later = "SELECT period::timestamptz FROM calls WHERE period::timestamptz > %s ORDER BY period DESC"
        while reached <= end:
            reached = self.await_row(later, reached).period
        return end

    def await_billing(self) -> None:
        """Waits until every period of one second is paid, up to the next one."""
        end = self.await_periods(1)
        missed = """SELECT start FROM ledger WHERE start <= %s AND charged IS NULL
            UNION SELECT period::timestamptz FROM unpaid WHERE period::timestamptz <= %s"""
        wait_for(f"all charges until {end}", lambda: not self.rows(missed, end, end))

    def wrong_charges(self) -> list[Any]:
        """Returns the subscribers and periods whose charges differ from the price."""
        return self.rows("""SELECT subscriber, period, s.cents, sum(c.cents)
            FROM subscribers s JOIN orders o ON subscriber = s.id JOIN charges c ON order_id = o.id
            GROUP BY s.id, subscriber, period HAVING sum(c.cents) <> s.cents""")

    def period_of(self, call: Any) -> str:
        return str(call.period or self.await_row("SELECT period FROM orders WHERE id = %s", call.order_id).period)

    def repeated_periods(self) -> list[str]:
        """Returns a period once for each attempt after its first."""
        sql = """SELECT period FROM calls WHERE period IS NOT NULL
            EXCEPT ALL SELECT DISTINCT period FROM calls ORDER BY period"""
        return [row.period for row in self.rows(sql)]

    def overlaps(self) -> set[tuple[int, int]]:
        """Returns the order and token of each grant whose work continued after its successor's had started."""
        return {(row.order_id, row.token) for row in self.rows("TABLE overlapping")}
