"""The job and the work of the Python hosts."""

import os
import socket
from typing import Any

from kazoo.client import KazooClient
from quorate_locks import JobRun, PeriodicJob

EVERY, OFFSET = int(os.environ["EVERY"]), int(os.environ["OFFSET"])


def job_of(client: KazooClient) -> PeriodicJob:
    options: dict[str, Any] = {"catch_up": True} if "CATCH_UP" in os.environ else {}
    return PeriodicJob(client, os.environ["JOB"], retry_after=1, **options)


def bill(run: JobRun) -> None:
    address, port = os.environ["LEDGER"].split(":")
    with socket.create_connection((address, int(port))) as ledger, ledger.makefile() as orders:
        ledger.sendall(f"{os.environ['HOST']} {os.getpid()} {run.period} {run.attempt}\n".encode())
        match orders.readline().strip():
            case "check" if run.stopping.is_set():
                ledger.sendall(b"stopped")
            case "check" | "bill":
                ledger.sendall(b"billed")
            case _:
                ledger.sendall(b"failed")
                raise RuntimeError("the ledger has failed the run")
