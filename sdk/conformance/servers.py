"""Three servers of Quorate or of Apache ZooKeeper, with the faults that need the servers' help."""

import contextlib
import re
import socket
import subprocess
import time
from pathlib import Path

from quorate_locks.testing import Ensemble

from tests.support.product import ENVIRONMENT, QUORATE, free_port, serve

LIMIT_S = 90
ZOOKEEPER = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dzookeeper.preAllocSize=1024"]
# The manifest of Debian's zookeeper.jar omits these parts of Netty, which TLS needs.
JARS = ["zookeeper", "slf4j-simple", "netty-codec", "netty-resolver", "netty-transport-native-unix-common"]
ZOOKEEPER += ["-cp", ":".join(f"/usr/share/java/{it}.jar" for it in JARS)]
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

    def __init__(self, cleanup):
        self._ensemble = cleanup.enter_context(Ensemble(binary=QUORATE))
        self.addresses = self._ensemble.connect.split(",")
        self.kill_leader = self._ensemble.kill_leader

    def expire(self, link):
        self._ensemble.expire(link.session)


class Configured:
    """Servers that run from configuration files, which both products read."""

    def __init__(self, cleanup, directory, is_quorate, settings=lambda _: [], jaas=None):
        self.is_quorate = is_quorate
        ports = [free_port() for _ in range(9)]
        self.addresses = [f"127.0.0.1:{port}" for port in ports[:3]]
        common = [*ZOOKEEPER_SETTINGS, "clientPortAddress=127.0.0.1"]
        common += [f"server.{n + 1}=127.0.0.1:{ports[3 + n]}:{ports[6 + n]}" for n in range(3)]
        # ZooKeeper reads this setting only as a system property.
        login = [f"java.security.auth.login.config={jaas}"] if jaas else []
        common += login * is_quorate
        program = (QUORATE, "serve") if is_quorate else ["java", *(f"-D{it}" for it in login), *ZOOKEEPER[1:]]
        self._processes = [
            serve(cleanup, directory / f"server-{n}", [*common, f"clientPort={ports[n]}", *settings(n)], n + 1, program)
            for n in range(3)
        ]
        wait_until(lambda: all(mode(it) for it in self.addresses), "the servers")

    def expire(self, link):
        link.close_session()

    def kill_leader(self):
        modes = [mode(it) == "leader" for it in self.addresses]
        self._processes[modes.index(True)].kill()


class Secured(Configured):
    """Servers with a TLS port that requires a client certificate, and with the SASL user `worker`."""

    def __init__(self, cleanup: contextlib.ExitStack, directory: Path, is_quorate: bool) -> None:
        subprocess.run([QUORATE, "certs", "init"], cwd=directory, env=ENVIRONMENT, capture_output=True, check=True)
        self.certificates, self.jaas = directory / "certs", directory / "jaas.conf"
        module = "org.apache.zookeeper.server.auth.DigestLoginModule required"
        server, client = 'user_worker="secret"', 'username="worker" password="secret"'
        self.jaas.write_text(f"Server {{ {module} {server}; }};\nClient {{ {module} {client}; }};\n")
        ports = [free_port() for _ in range(3)]
        self.tls_addresses = [f"127.0.0.1:{port}" for port in ports]
        settings = [
            "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
            "secureClientPortAddress=127.0.0.1",
            f"ssl.keyStore.location={self.certificates}/localhost.pem",
            f"ssl.trustStore.location={self.certificates}/ca.pem",
            "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        ]
        super().__init__(
            cleanup, directory, is_quorate, lambda n: [*settings, f"secureClientPort={ports[n]}"], self.jaas
        )

    def client_settings(self, security: str) -> dict[str, str]:
        """Returns the variables for `tls` or `sasl`. The drivers read the CLI's, and Java needs system properties."""
        if security == "sasl":
            java = f"-Djava.security.auth.login.config={self.jaas} -Dzookeeper.fips-mode=false"
            return {"QUORATE_AUTH": "sasl:worker:secret", "JAVA_TOOL_OPTIONS": java}
        ca, own = self.certificates / "ca.pem", self.certificates / "client.pem"
        java = "-Dzookeeper.client.secure=true -Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty"
        java += f" -Dzookeeper.ssl.keyStore.location={own} -Dzookeeper.ssl.trustStore.location={ca}"
        return {"QUORATE_CA": str(ca), "QUORATE_CERT": str(own), "JAVA_TOOL_OPTIONS": java}
