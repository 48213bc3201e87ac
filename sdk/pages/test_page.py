"""Calls the functions of docs/recipes/python.md."""

import asyncio
import os
import signal

import jobs
from kazoo.client import KazooClient


def test_the_examples_run(quorate, monkeypatch):
    client = KazooClient(quorate.connect, timeout=40)
    client.start(60)
    jobs.report(client)
    asyncio.run(jobs.report_async(client))
    assert client.get("/locks/report")[1].cversion == 4
    monkeypatch.setattr(jobs, "print", lambda _: os.kill(os.getpid(), signal.SIGTERM), raising=False)
    jobs.lead(client)
    assert b"shut_down" in client.get("/leader/billing")[0]
    client.stop()
