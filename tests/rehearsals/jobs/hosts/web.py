"""A FastAPI service for gunicorn. Each worker runs the job's loop, optionally inside a leader's term."""

import asyncio
import os
import sys
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from pathlib import Path

from fastapi import FastAPI
from quorate_locks import Election, connect
from work import EVERY, OFFSET, bill, job_of


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(100))
    client = connect()
    job = job_of(client)
    election = Election(client, os.environ["ELECTION"]) if "ELECTION" in os.environ else None

    def loop(_term: object = None) -> None:
        job.run(EVERY, bill, offset=OFFSET)

    async def follow_clock() -> None:
        """An idle loop sleeps for a real minute, so each step of the clock starts another one."""
        seen = b""
        while True:
            if seen != (seen := Path(os.environ["CLOCK_FILE"]).read_bytes()):
                tasks.create_task(asyncio.to_thread(loop))
            await asyncio.sleep(0.2)

    try:
        async with asyncio.TaskGroup() as tasks:
            main = tasks.create_task(asyncio.to_thread(election.run, loop) if election else follow_clock())
            print("the host is ready", file=sys.stderr)
            yield
            if election:
                election.shutdown()
            else:
                main.cancel()
                job.shutdown()
    finally:
        client.stop()


app = FastAPI(lifespan=lifespan)


@app.get("/")
async def prices() -> int:
    return 999
