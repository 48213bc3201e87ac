"""An ensemble of Quorate, etcd or ZooKeeper with default timeouts, and clients that keep writing to it."""

import itertools
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import clients
from clients import ETCD_PORT, FAILURES, ZOOKEEPER_PORT, EtcdClient, SessionExpired, ZooKeeperClient
from wires import Way, Wires, address

sys.path.append(str(Path(__file__).resolve().parents[3]))
from tests.support.product import serve, spawn

PEER_PORT, ELECTION_PORT = 2888, 3888
START_S = 120
SYNC_CALLS = "fsync,fdatasync"


@dataclass(frozen=True)
class Programs:
    quorate: Path
    etcd_tools: Path
    zookeeper_classpath: str


def wait_until(condition: Callable[[], object], limit_s: float) -> bool:
    deadline = time.monotonic() + limit_s
    while time.monotonic() < deadline:
        try:
            if condition():
                return True
        except FAILURES:
            pass
        time.sleep(0.1)
    return False


class Ensemble:
    """Three voters by default. In etcd, `observers` vote too, because its learners accept no writes."""

    def __init__(self, system: str, programs: Programs, directory: Path) -> None:
        self.system, self.programs, self._directory = system, programs, directory
        self.wires = Wires(5)
        self.ids = [1, 2, 3]
        self.observers: list[int] = []
        # Further lines of zoo.cfg.
        self.settings: list[str] = []
        self.servers: dict[int, subprocess.Popen[str]] = {}
        self._cleanup = ExitStack()
        self._helpers: list[subprocess.Popen[bytes]] = []
        self._has_tls = False
        self.is_closed = False

    def use_tls(self) -> None:
        """Makes the servers use TLS between each other, with one self-signed certificate."""
        names = ",".join(f"IP:{address(it)}" for it in self.ids)
        key, certificate = self._directory / "key.pem", self._directory / "certificate.pem"
        new_key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", key]
        extensions = ["-addext", f"subjectAltName={names}", "-addext", "basicConstraints=CA:false"]
        request = ["openssl", "req", "-x509", "-subj", "/CN=server", "-out", certificate]
        subprocess.run([*request, *new_key, *extensions], check=True, capture_output=True)
        (self._directory / "both.pem").write_text(key.read_text() + certificate.read_text())
        self._has_tls = True

    def _etcd_command(self, server: int, data: Path) -> list[str | Path]:
        def peer_url(it: int) -> str:
            return f"{'https' if self._has_tls else 'http'}://{address(it)}:{PEER_PORT}"

        client_url = f"http://{address(server)}:{ETCD_PORT}"
        flags = [f"--name=s{server}", f"--data-dir={data}"]
        flags += [f"--{it}-peer-urls={peer_url(server)}" for it in ["listen", "initial-advertise"]]
        flags += [f"--{it}-client-urls={client_url}" for it in ["listen", "advertise"]]
        flags.append("--initial-cluster=" + ",".join(f"s{it}={peer_url(it)}" for it in self.ids))
        if self._has_tls:
            files = {"cert": "certificate", "trusted-ca": "certificate", "key": "key"}
            flags += [f"--peer-{flag}-file={self._directory}/{name}.pem" for flag, name in files.items()]
        return [self.programs.etcd_tools / "etcd", *flags]

    def _zookeeper_settings(self) -> list[str]:
        lines = [f"clientPort={ZOOKEEPER_PORT}", "tickTime=2000", "initLimit=10", "syncLimit=5"]
        lines += ["maxClientCnxns=0", "admin.enableServer=false", *self.settings]
        for it in self.ids:
            role = "observer" if it in self.observers else "participant"
            lines.append(f"server.{it}={address(it)}:{PEER_PORT}:{ELECTION_PORT}:{role}")
        if self._has_tls:
            stores = {"keyStore": "both", "trustStore": "certificate"}
            lines += [f"ssl.quorum.{store}.location={self._directory}/{name}.pem" for store, name in stores.items()]
            lines.append("sslQuorum=true")
        if self.system == "quorate":
            lines.append(f"etcdPort={ETCD_PORT}")
        return lines

    def _zookeeper_program(self) -> list[str]:
        if self.system == "quorate":
            return [str(self.programs.quorate), "serve"]
        java = ["java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"]
        return [*java, self.programs.zookeeper_classpath, "org.apache.zookeeper.server.quorum.QuorumPeerMain"]

    def start(self, server: int) -> None:
        data, host = self._directory / f"s{server}", self.wires.on(server)
        data.mkdir(mode=0o700, exist_ok=True)
        if self.system == "etcd":
            process = spawn(self._cleanup, [*host, *self._etcd_command(server, data)], data.with_suffix(".log"))
        else:
            program = [*host, *self._zookeeper_program()]
            process = serve(self._cleanup, data, self._zookeeper_settings(), server, program)
        self.servers[server] = process

    def begin(self) -> tuple[int, int, int]:
        """Starts the servers. Returns the leader and two followers."""
        for server in self.ids:
            self.start(server)
        for server in set(self.ids) - set(self.observers):
            if not wait_until(lambda it=server: self.client(it, 5).sync() is None, START_S):
                raise RuntimeError(f"server {server} of {self.system} does not start: see {self._directory}")
        return self.roles()

    def roles(self) -> tuple[int, int, int]:
        found: list[int] = []
        if not wait_until(lambda: found.extend(it for it in self.ids if self.leads(it)) or found, START_S):
            raise RuntimeError(f"{self.system} has no leader: see {self._directory}")
        first, second = [it for it in self.ids if it != found[0]][:2]
        return found[0], first, second

    def leads(self, server: int) -> bool:
        return (clients.etcd_leads if self.system == "etcd" else clients.zookeeper_leads)(address(server))

    def client(self, server: int, timeout_s: float = 10) -> EtcdClient | ZooKeeperClient:
        return (EtcdClient if self.system == "etcd" else ZooKeeperClient)(address(server), timeout_s)

    def kill(self, server: int) -> None:
        self.servers[server].kill()
        self.servers.pop(server).wait()

    def links(self, of: int | None = None) -> list[Way]:
        return [pair for pair in itertools.combinations(self.ids, 2) if of is None or of in pair]

    def spawn(self, *command: str | Path) -> None:
        self._helpers.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))

    def delay_syncs(self, servers: Iterable[int], delay_s: float) -> None:
        for pid in [self.servers[it].pid for it in servers]:
            inject = f"inject={SYNC_CALLS}:delay_enter={round(delay_s * 1e6)}"
            self.spawn("strace", "-f", "-qq", "-e", f"trace={SYNC_CALLS}", "-e", inject, "-p", str(pid))
            status = Path(f"/proc/{pid}/status")
            if not wait_until(lambda it=status: "TracerPid:\t0\n" not in it.read_text(), START_S):
                raise RuntimeError("strace cannot attach to a server")

    def close(self) -> None:
        self.is_closed = True
        for process in self._helpers:
            process.kill()
            process.wait()
        self._cleanup.close()
        self.wires.close()


class Writer(threading.Thread):
    """Creates keys through one server, and reconnects after a failure.

    If it `overlaps`, each write begins on schedule, on another connection if earlier writes are still waiting. A pause
    then shows when the system recovers, and not when a lost request times out.
    """

    _numbers = itertools.count()

    def __init__(
        self, ensemble: Ensemble, server: int, value_bytes: int = 100, pause_s: float = 0.02, overlaps: bool = False
    ) -> None:
        super().__init__(daemon=True)
        self._ensemble, self._server, self._value_bytes = ensemble, server, value_bytes
        self._pause_s, self._overlaps = pause_s, overlaps
        self._idle: list[EtcdClient | ZooKeeperClient] = []
        self._lock = threading.Lock()
        self.acknowledged: dict[str, bytes] = {}
        # When each acknowledged write was sent, and when it was acknowledged.
        self.times: list[tuple[float, float]] = []
        # The longest time for which a write got neither a response nor a closed connection.
        self.longest_wait_s = 0.0
        self.failures = 0
        self.is_stopped = False
        self.start()

    def run(self) -> None:
        while not self.is_stopped and not self._ensemble.is_closed:
            if self._overlaps:
                threading.Thread(target=self._write, daemon=True).start()
            else:
                self._write()
            time.sleep(self._pause_s)

    def _write(self) -> None:
        key, value, sent = f"k{next(self._numbers)}", os.urandom(self._value_bytes), None
        with self._lock:
            client = self._idle.pop() if self._idle else None
        try:
            client = client or self._ensemble.client(self._server)
            sent = time.monotonic()
            client.create(key, value)
        except FAILURES:
            client = None
        done = time.monotonic()
        with self._lock:
            self.longest_wait_s = max(self.longest_wait_s, done - (sent or done))
            if client and sent:
                self.acknowledged[key] = value
                self.times.append((sent, done))
                self._idle.append(client)
                return
            self.failures += 1
            self._idle.clear()
        time.sleep(0.1)


class SessionHolder(threading.Thread):
    """Keeps a ZooKeeper session alive as client libraries do.

    It pings after a third of the timeout, and moves to the next server after two thirds without a response.
    """

    def __init__(self, ensemble: Ensemble, server: int, timeout_s: int) -> None:
        super().__init__(daemon=True)
        self._ensemble, self._server, self._timeout_s = ensemble, server, timeout_s
        self._client = self._connect(None)
        self.has_expired = False
        self.start()

    def _connect(self, session: tuple[int, bytes] | None) -> ZooKeeperClient:
        return ZooKeeperClient(address(self._server), self._timeout_s / 3, self._timeout_s * 1000, session)

    def run(self) -> None:
        is_connected = True
        while not self._ensemble.is_closed:
            try:
                if not is_connected:
                    self._client, is_connected = self._connect(self._client.session), True
                time.sleep(self._timeout_s / 3)
                self._client.ping()
            except SessionExpired:
                self.has_expired = True
                return
            except FAILURES:
                self._server, is_connected = self._server % len(self._ensemble.ids) + 1, False
                time.sleep(0.1)
