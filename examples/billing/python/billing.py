"""A billing service: the leader charges all due orders once per period, and any instance charges one on request."""

import asyncio
import logging
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import psycopg
from fastapi import FastAPI, HTTPException, Response
from psycopg_pool import AsyncConnectionPool
from quorate_locks import Election, JobRun, Lease, Lock, NotAcquired, PeriodicJob, Stopped, Unavailable, connect

# kazoo's own Lock fails if an idle lock is deleted.
DELETE_IDLE = os.environ.get("SHARE_WITH_KAZOO") != "1"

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


async def lead(term: Lease) -> None:
    async def bill(run: JobRun) -> None:
        for order in await query(term, "SELECT due_orders(%s, %s)", term.token, run.period):
            await pay(order)

    await PeriodicJob(app.state.client, "/billing/job", retry_after=1).run_async(1, bill)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    # This runs in each worker, after gunicorn has forked.
    client = app.state.client = connect()
    election = app.state.election = Election(client, "/billing/leader")
    try:
        async with database, asyncio.TaskGroup() as tasks:
            tasks.create_task(election.run_async(lead))
            yield
            election.shutdown()
    finally:
        client.stop()  # only after the requests and the leader's work have ended


app = FastAPI(lifespan=lifespan)


@app.post("/orders/{order}/pay")
async def post_payment(order: int) -> dict[str, bool]:
    try:
        return {"charged": await pay(order)}
    except (NotAcquired, Stopped, Unavailable, psycopg.Error) as error:
        log.exception("cannot pay order %d", order)
        raise HTTPException(503, "the payment is not confirmed: try again") from error


@app.get("/leader")
async def get_leader() -> Response:
    leader = await app.state.election.leader_async()
    return Response(leader.identity) if leader else Response(status_code=404)


@app.get("/livez")
async def get_liveness() -> Response:
    return Response(status_code=200 if app.state.election.is_live else 503)
