"""Functions that the tests share."""

import asyncio
import json

LIMIT_S = 60


def revoke(client, path):
    client.set(f"{path}/{client.get_children(path)[0]}", b"__REVOKE__ the reason")


async def until(condition):
    async with asyncio.timeout(LIMIT_S):
        while not condition():
            await asyncio.sleep(0.01)


def wait_until(condition):
    asyncio.run(until(condition))


def wait_for_children(client, path, count):
    wait_until(lambda: (stat := client.exists(path)) and stat.numChildren == count)


def record(client, path):
    return json.loads(client.get(path)[0])


def occupy(client, path, name="lock-"):
    """Queues like a contender of another library."""
    return client.create(f"{path}/{name}", b"other", ephemeral=True, sequence=True, makepath=True)


def take(lock, *arguments, **options):
    with lock.hold(*arguments, **options) as lease:
        return lease.token


def logged(caplog, text):
    return [it.getMessage() for it in caplog.records if it.name == "quorate_locks" and text in it.getMessage()]
