"""Observes and freezes single servers of `quorate dev`."""

import os
import re
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from kazoo.client import KazooClient
from quorate_locks.testing import Ensemble
from support import LIMIT_S, wait_for


def ask(address: str, word: str) -> str:
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), LIMIT_S) as connection, connection.makefile() as response:
        connection.sendall(word.encode())
        return response.read()


def watchers(ensemble: Ensemble, path: str) -> int:
    """Counts the sessions that watch a contender of another session at `path`, and so have decided to wait."""
    sessions = set()
    with connect(ensemble.connect) as client:
        for address in ensemble.connect.split(","):
            for child, ids in re.findall(rf"^({path}/\S+)\n((?:\t.*\n)+)", ask(address, "wchp"), re.MULTILINE):
                if stat := client.exists(child):
                    sessions |= {int(it, 16) for it in ids.split()} - {stat.ephemeralOwner % 2**64}
    return len(sessions)


@contextmanager
def connect(addresses: str) -> Iterator[KazooClient]:
    client = KazooClient(addresses, timeout=10, command_retry={"max_tries": -1, "deadline": LIMIT_S})
    client.start(LIMIT_S)
    try:
        yield client
    finally:
        client.stop()
        client.close()


def freeze_for_a_session_timeout(ensemble: Ensemble, address: str) -> None:
    """Freezes a server until a session that cannot leave it has expired, then waits for the server to serve again."""
    [pid] = re.findall(r"pid=(\d+)", subprocess.check_output(["ss", "-Hltnp", "src", address], text=True))
    peers = ",".join(it for it in ensemble.connect.split(",") if it != address)
    with connect(address) as witness, connect(peers) as observer:
        path = witness.create("/witness-", ephemeral=True, sequence=True)
        observer.sync(path)
        os.kill(int(pid), signal.SIGSTOP)
        try:
            wait_for("the session to expire", lambda: not observer.retry(observer.exists, path))
        finally:
            os.kill(int(pid), signal.SIGCONT)
    with connect(address) as client:
        client.retry(client.sync, "/")
