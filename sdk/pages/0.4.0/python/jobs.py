import asyncio
import signal

from kazoo.client import KazooClient
from quorate_locks import Election, Lease, Lock


def report(client: KazooClient) -> None:
    with Lock(client, "/locks/report").hold(timeout=30) as lease:
        for part in range(8):
            lease.check()  # raises Stopped after the stop signal
            print(f"writing part {part} with token {lease.token}")


async def report_async(client: KazooClient) -> None:
    async with Lock(client, "/locks/report").hold() as lease:
        await asyncio.sleep(0.1)  # the stop signal cancels the task, and the block raises Stopped
        await lease.to_thread(print, f"blocking work with token {lease.token}")


def lead(client: KazooClient) -> None:
    election = Election(client, "/leader/billing")
    signal.signal(signal.SIGTERM, lambda *_: election.shutdown())
    election.run(bill)


def bill(term: Lease) -> None:
    while not term.stopping.wait(1):
        print(f"billing with token {term.token}")
