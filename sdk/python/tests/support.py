"""Functions that the tests share."""

import asyncio
import json

import pytest
from quorate_locks.testing import Ensemble

LIMIT_S = 60


def configured_server(*properties: str) -> Ensemble:
    """Starts one server with system properties, such as `zookeeper.tickTime=100`."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SERVER_JVMFLAGS", " ".join(f"-D{it}" for it in properties))
        return Ensemble(servers=1)


def contenders(client, path):
    """Returns the children in order, except companions."""
    names = client.get_children(path) if client.exists(path) else []
    return sorted((it for it in names if "-kazoo-" not in it), key=lambda it: it[-10:])


def revoke(client, path):
    client.set(f"{path}/{contenders(client, path)[0]}", b"__REVOKE__ the reason")


async def until(condition):
    async with asyncio.timeout(LIMIT_S):
        while not condition():
            await asyncio.sleep(0.01)


def wait_until(condition):
    asyncio.run(until(condition))


def wait_for_children(client, path, count):
    """Counts contenders. A count of 0 also waits until no companion is left."""
    wait_until(lambda: len(contenders(client, path) if count else client.get_children(path)) == count)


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
