"""Three servers of Quorate or of Apache ZooKeeper, with the faults that need the servers' help."""

import contextlib
import re
import socket
import time

from quorate_locks.testing import Ensemble

from tests.support.product import QUORATE, free_port, serve

LIMIT_S = 90
ZOOKEEPER = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dzookeeper.preAllocSize=1024"]
ZOOKEEPER += ["-cp", "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar"]
ZOOKEEPER += ["org.apache.zookeeper.server.quorum.QuorumPeerMain"]
ZOOKEEPER_SETTINGS = ["tickTime=2000", "initLimit=30", "syncLimit=5", "maxClientCnxns=0", "admin.enableServer=false"]


def wait_until(condition, what):
    deadline = time.monotonic() + LIMIT_S
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.1)
    return result


def mode(address: str) -> str:
    """Returns `leader` or `follower`, or an empty string if the server is not serving."""
    host, port = address.split(":")
    with contextlib.suppress(OSError), socket.create_connection((host, int(port)), timeout=5) as server:
        server.sendall(b"srvr")
        return "".join(re.findall(r"Mode: (leader|follower)", server.makefile().read()))
    return ""


class Quorate:
    is_quorate = True

    def __init__(self, cleanup, _directory):
        self._ensemble = cleanup.enter_context(Ensemble(binary=QUORATE))
        self.addresses = self._ensemble.connect.split(",")
        self.kill_leader = self._ensemble.kill_leader

    def expire(self, link):
        self._ensemble.expire(link.session)


class ZooKeeper:
    is_quorate = False

    def __init__(self, cleanup, directory):
        ports = [free_port() for _ in range(9)]
        self.addresses = [f"127.0.0.1:{port}" for port in ports[:3]]
        members = [f"server.{n}=127.0.0.1:{ports[3 + n]}:{ports[6 + n]};{self.addresses[n]}" for n in range(3)]
        settings = [*ZOOKEEPER_SETTINGS, *members]
        self._processes = [serve(cleanup, directory / f"zookeeper-{n}", settings, n, ZOOKEEPER) for n in range(3)]
        wait_until(lambda: all(mode(it) for it in self.addresses), "ZooKeeper")

    def expire(self, link):
        link.close_session()

    def kill_leader(self):
        modes = [mode(it) == "leader" for it in self.addresses]
        self._processes[modes.index(True)].kill()
