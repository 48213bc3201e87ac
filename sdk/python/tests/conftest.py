"""One server for all tests, and clients that are stopped after each."""

import os
from concurrent.futures import ThreadPoolExecutor

import pytest
import quorate_locks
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
def dial(monkeypatch):
    """Calls the library's `connect` with only the given QUORATE_ variables, named without that prefix.

    `timeout=None` selects the library's default.
    """
    clients = []

    def dial(servers=None, variables=None, **options):
        for name in os.environ.keys() - {"QUORATE_BIN"}:
            if name.startswith("QUORATE_"):
                monkeypatch.delenv(name)
        for name, value in (variables or {}).items():
            monkeypatch.setenv(f"QUORATE_{name.upper()}", str(value))
        options = {name: value for name, value in {"timeout": 40, **options}.items() if value is not None}
        clients.append(quorate_locks.connect(servers, **options))
        return clients[-1]

    yield dial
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
