"""A billing service: one instance charges each period's orders, and any instance charges one on request."""

import asyncio
import logging
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import psycopg
from fastapi import FastAPI, HTTPException, Response
from psycopg_pool import AsyncConnectionPool
from quorate_locks import JobRun, Lease, Lock, NotAcquired, PeriodicJob, Stopped, Unavailable, connect

# kazoo's own Lock fails if an idle lock is deleted.
DELETE_IDLE = os.environ.get("SHARE_WITH_KAZOO") != "1"
INTERVAL_S = int(os.environ.get("BILLING_INTERVAL_SECONDS", "86400"))

log = logging.getLogger("billing")
database = AsyncConnectionPool(os.environ["DATABASE_URL"], open=False, kwargs={"autocommit": True})


async def query(lease: Lease, sql: str, *parameters: object) -> list[int]:
    """Returns the first column. The stop signal cancels the task, and psycopg then cancels the statement."""
    async with database.connection() as connection:
        lease.check()
        return [row[0] async for row in await connection.execute(sql, parameters)]


async def pay(order: int) -> bool:
    """Charges an order if it is unpaid, and returns whether it was."""
    async with Lock(app.state.client, f"/billing/orders/{order}", delete_when_idle=DELETE_IDLE).hold(20) as lease:
        [is_unpaid] = await query(lease, "SELECT claim_order(%s, %s)", order, lease.token)
        if is_unpaid:
            await query(lease, "SELECT charge_order(%s, %s)", order, lease.token)
    return bool(is_unpaid)


async def bill(run: JobRun) -> None:
    """Charges the orders of the run's period, which is an earlier one when the job catches up."""
    for order in await query(run, "SELECT due_orders(%s, %s)", run.token, run.period):
        await pay(order)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    # This runs in each worker, after gunicorn has forked.
    client = app.state.client = connect()
    job = PeriodicJob(client, "/billing/job", catch_up=True, retry_after=1)
    try:
        async with database, asyncio.TaskGroup() as tasks:
            app.state.billing = tasks.create_task(job.run_async(INTERVAL_S, bill))
            yield
            job.shutdown()
    finally:
        client.stop()  # only after the requests and the job's work have ended


app = FastAPI(lifespan=lifespan)


@app.post("/orders/{order}/pay")
async def post_payment(order: int) -> dict[str, bool]:
    try:
        return {"charged": await pay(order)}
    except (NotAcquired, Stopped, Unavailable, psycopg.Error) as error:
        log.exception("cannot pay order %d", order)
        raise HTTPException(503, "the payment is not confirmed: try again") from error


@app.get("/livez")
async def get_liveness() -> Response:
    return Response(status_code=503 if app.state.billing.done() else 200)
