"""Three servers of Quorate or of Apache ZooKeeper, with the faults that need the servers' help."""

import contextlib
import re
import socket
import subprocess
import time

from quorate_locks.testing import Ensemble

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

    def __init__(self, _directory):
        self._ensemble = Ensemble()
        self.addresses = self._ensemble.connect.split(",")
        self.kill_leader, self.close = self._ensemble.kill_leader, self._ensemble.close

    def expire(self, link):
        self._ensemble.expire(link.session)


class ZooKeeper:
    is_quorate = False

    def __init__(self, directory):
        with contextlib.ExitStack() as stack:
            ports = [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(9)]
        self.addresses = [f"127.0.0.1:{port}" for port in ports[:3]]
        members = [f"server.{n}=127.0.0.1:{ports[3 + n]}:{ports[6 + n]};{self.addresses[n]}" for n in range(3)]
        self._processes = []
        for number in range(3):
            home = directory / f"zookeeper-{number}"
            home.mkdir()
            (home / "myid").write_text(str(number))
            (home / "zoo.cfg").write_text("\n".join([*ZOOKEEPER_SETTINGS, *members, f"dataDir={home}", ""]))
            with open(home / "log", "w") as log:
                command = [*ZOOKEEPER, home / "zoo.cfg"]
                self._processes.append(subprocess.Popen(command, stdout=log, stderr=log))
        try:
            wait_until(lambda: all(mode(it) for it in self.addresses), "ZooKeeper")
        except BaseException:
            self.close()
            raise

    def expire(self, link):
        link.close_session()

    def kill_leader(self):
        modes = [mode(it) == "leader" for it in self.addresses]
        self._processes[modes.index(True)].kill()

    def close(self):
        for process in self._processes:
            process.kill()
            process.wait()
