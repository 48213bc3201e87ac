"""Calls the functions of docs/recipes/python.md, of its released version, and the example of README.md."""

import asyncio
import os
import re
import runpy
import signal
import sqlite3
import subprocess
import sys

import jobs
import pytest
import quorate_locks
import released_jobs
from kazoo.client import KazooClient
from quorate_locks.testing import Ensemble


@pytest.mark.parametrize("page", [jobs, released_jobs])
def test_the_examples_run(quorate, monkeypatch, page):
    client = KazooClient(quorate.connect, timeout=40)
    client.start(60)
    page.report(client)
    asyncio.run(page.report_async(client))
    assert client.get("/locks/report")[1].cversion == 8
    monkeypatch.setattr(page, "print", lambda _: os.kill(os.getpid(), signal.SIGTERM), raising=False)
    page.lead(client)
    assert b"shut_down" in client.get("/leader/billing")[0]
    client.stop()


def test_the_readmes_program_takes_its_lock_each_time_and_runs_its_job_once(quorate: Ensemble) -> None:
    command, variables = [sys.executable, "readme.py"], os.environ | {"QUORATE_SERVER": quorate.connect}
    output = "".join(subprocess.check_output(command, env=variables, text=True, timeout=120) for _ in range(2))
    first, second = map(int, re.findall(r"^fencing token (\d+)$", output, re.MULTILINE))
    assert first < second
    periods = re.findall(r"^reminders for (.+)$", output, re.MULTILINE)
    # A day may end between the two runs.
    assert periods and len(periods) == len(set(periods))


def test_two_hosts_run_the_opening_program_and_one_invoices(quorate, monkeypatch):
    lines = []

    def show(line):
        lines.append(line)
        if line.startswith("billing"):
            os.kill(os.getpid(), signal.SIGTERM)

    monkeypatch.setenv("QUORATE_SERVER", quorate.connect)
    for _ in range(2):
        runpy.run_path("jobs.py", {"print": show}, "__main__")
    invoices = [it for it in lines if it.startswith("invoicing")]
    # A day may end between the two runs.
    assert invoices and len(invoices) == len(set(invoices))


def test_the_stop_signal_aborts_a_statement(quorate):
    client = KazooClient(quorate.connect, timeout=40)
    client.start(60)
    lock, database = quorate_locks.Lock(client, "/locks/report"), sqlite3.connect(":memory:")
    database.create_function("shut_down", 0, lock.shutdown)
    slow = "WITH RECURSIVE n(i) AS (SELECT shut_down() UNION ALL SELECT i FROM n LIMIT 1e9) SELECT count(*) FROM n"
    with pytest.raises(sqlite3.OperationalError, match="interrupted"), lock.hold() as lease:
        jobs.execute(lease, database, slow)
    client.stop()
