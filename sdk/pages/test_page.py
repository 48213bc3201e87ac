"""Calls the functions of docs/recipes/python.md, and the example of README.md."""

import asyncio
import os
import runpy
import signal

import jobs
import quorate_locks
from kazoo.client import KazooClient


def test_the_examples_run(quorate, monkeypatch):
    client = KazooClient(quorate.connect, timeout=40)
    client.start(60)
    jobs.report(client)
    asyncio.run(jobs.report_async(client))
    runpy.run_path("readme.py", {"client": client, "quorate_locks": quorate_locks})
    assert client.get("/locks/report")[1].cversion == 6
    monkeypatch.setattr(jobs, "print", lambda _: os.kill(os.getpid(), signal.SIGTERM), raising=False)
    jobs.lead(client)
    assert b"shut_down" in client.get("/leader/billing")[0]
    client.stop()
