"""Has kazoo's own tests start Quorate where they start Java.

A pytest plug-in. kazoo's test harness writes a zoo.cfg for each server and runs
ZooKeeper with it: `java ... -Dname=value ... QuorumPeerMain zoo.cfg`. The file and
the properties are handed over as they are.
"""

import os
import subprocess
import threading
from collections.abc import Sequence
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.protocol.connection import ConnectionHandler
from kazoo.testing import common

BINARY = os.environ["QUORATE_BIN"]


def start(args: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
    """As `subprocess.Popen`, for the one command that the harness runs."""
    *flags, configuration = args
    environment = {"PATH": os.environ["PATH"]}
    environment["SERVER_JVMFLAGS"] = " ".join(flag for flag in flags if flag.startswith("-D"))
    return subprocess.Popen([BINARY, "serve", configuration], env=environment, **options)


class Starter:
    """Stands in for the module `subprocess` in the harness."""

    Popen = staticmethod(start)


common.subprocess = Starter


@pytest.fixture(autouse=True)
def log_in_after_first_request(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Removes a race between kazoo's threads from its tests of a wrong SASL password.

    kazoo reports a connection before it logs in. If the server rejects the login before `start()` wakes up, `start()`
    raises a timeout instead of the expected AuthFailedError, also with ZooKeeper (python-zk/kazoo, pull request 547).
    The login therefore waits until `start()` has queued its request for the chroot.
    """
    if request.node.name != "test_invalid_sasl_auth":
        return
    is_queued = threading.Event()
    call, log_in = KazooClient._call, ConnectionHandler._authenticate_with_sasl

    def call_and_notify(client: KazooClient, *arguments: Any) -> Any:
        result = call(client, *arguments)
        if client._connection.sasl_options is not None:
            is_queued.set()
        return result

    def wait_and_log_in(connection: ConnectionHandler, *arguments: Any) -> None:
        assert is_queued.wait(timeout=60), "start() has not queued a request"
        log_in(connection, *arguments)

    monkeypatch.setattr(KazooClient, "_call", call_and_notify)
    monkeypatch.setattr(ConnectionHandler, "_authenticate_with_sasl", wait_and_log_in)
