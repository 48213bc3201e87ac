"""One server for all tests, and clients that are stopped after each."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from kazoo.client import KazooClient
from quorate_locks.testing import Ensemble
from support import LIMIT_S


@pytest.fixture(scope="session")
def ensemble():
    with Ensemble(servers=1) as servers:
        yield servers


@pytest.fixture
def connect(ensemble):
    clients = []

    def connect(hosts=ensemble.connect, timeout=40, **settings):
        clients.append(KazooClient(hosts, timeout=timeout, **settings))
        clients[-1].start(LIMIT_S)
        return clients[-1]

    yield connect
    for client in clients:
        client.stop()
        client.close()


@pytest.fixture
def client(connect):
    return connect()


@pytest.fixture
def path(request):
    return f"/{request.node.name}"


@pytest.fixture
def spawn():
    pool = ThreadPoolExecutor(32)
    yield pool.submit
    pool.shutdown(wait=False)
