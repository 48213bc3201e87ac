"""Calls the functions of docs/recipes/python.md, of its released version, and the example of README.md."""

import asyncio
import os
import runpy
import signal
import sqlite3

import jobs
import pytest
import quorate_locks
import released_jobs
from kazoo.client import KazooClient


@pytest.mark.parametrize("page", [jobs, released_jobs])
def test_the_examples_run(quorate, monkeypatch, page):
    client = KazooClient(quorate.connect, timeout=40)
    client.start(60)
    page.report(client)
    asyncio.run(page.report_async(client))
    runpy.run_path("readme.py", {"client": client, "quorate_locks": quorate_locks})
    assert client.get("/locks/report")[1].cversion == 12
    monkeypatch.setattr(page, "print", lambda _: os.kill(os.getpid(), signal.SIGTERM), raising=False)
    page.lead(client)
    assert b"shut_down" in client.get("/leader/billing")[0]
    client.stop()


def test_the_stop_signal_aborts_a_statement(quorate):
    client = KazooClient(quorate.connect, timeout=40)
    client.start(60)
    lock, database = quorate_locks.Lock(client, "/locks/report"), sqlite3.connect(":memory:")
    database.create_function("shut_down", 0, lock.shutdown)
    slow = "WITH RECURSIVE n(i) AS (SELECT shut_down() UNION ALL SELECT i FROM n LIMIT 1e9) SELECT count(*) FROM n"
    with pytest.raises(sqlite3.OperationalError, match="interrupted"), lock.hold() as lease:
        jobs.execute(lease, database, slow)
    client.stop()
