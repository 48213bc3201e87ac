"""Servers that are configured like ZooKeeper or like etcd.

Every case has its own network namespace, so a server's ports follow from its number, and data that name those ports can
be copied from one case to another.
"""

import json
import re
import shutil
import signal
import socket
from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Self

from . import clients
from .clients import HOST
from .processes import CURRENT, ETCD_TOOLS, KillPoint, Process, note, run

# As a server's program: ZooKeeper or etcd itself.
ORIGINAL = Path("original")
# Small segments, and the timing that the manual recommends for servers that share their CPUs.
SETTINGS = ["quorate.logSegmentBytes=1048576", "quorate.heartbeatMs=200", "tickTime=2000", "syncLimit=5"]
STRICT = "db.autocreate=false"


class Server(ABC):
    def __init__(self, root: Path, number: int, has_peer_tls: bool) -> None:
        self.number, self.name, self.has_peer_tls = number, f"s{number}", has_peer_tls
        self.client_port, self.peer_port, self.admin_port = 2100 + number, 2200 + number, 2300 + number
        # The firewall recognizes a server's connections by its group.
        self.group = 60_000 + number
        self.home = root / self.name
        self.data, self.log = self.home / "data", self.home / "log"
        self.program = CURRENT
        # The servers that its configuration names, and further lines of zoo.cfg or flags.
        self.listed: Sequence[Self] = [self]
        self.options: list[str] = []
        self.may_exit = False
        self._process: Process | None = None
        self.home.mkdir(parents=True)
        self.wipe()

    def __repr__(self) -> str:
        return self.name

    @abstractmethod
    def command(self) -> list[object]: ...

    @abstractmethod
    def target(self) -> Path:
        """Returns the argument that names this server in `quorate recover` and similar commands."""

    @abstractmethod
    def put(self, key: str) -> int | None: ...

    @abstractmethod
    def keys(self) -> set[str] | None: ...

    @property
    def process(self) -> Process:
        assert self._process, f"{self} has not been started"
        return self._process

    def start(self, kill_point: KillPoint | None = None) -> None:
        assert not self.is_running(), f"{self} is already running"
        note(f"start {self} ({self.program.name})")
        self._process = Process(self.command(), self.log, kill_point, self.group)

    def kill(self) -> None:
        if self._process:
            if self.is_running():
                note(f"kill {self}")
            self._process.kill()
            self._process.wait()

    def pause(self) -> None:
        note(f"pause {self}")
        self.process.send(signal.SIGSTOP)

    def resume(self) -> None:
        note(f"resume {self}")
        self.process.send(signal.SIGCONT)

    def wipe(self) -> None:
        shutil.rmtree(self.data, ignore_errors=True)
        self.data.mkdir(mode=0o700)

    def is_running(self) -> bool:
        return self._process is not None and self._process.exit_code() is None

    def has_exited(self) -> bool:
        """Returns true if the server has exited without being killed."""
        return self._process is not None and not self.is_running() and not self._process.was_killed

    def has_objected(self) -> bool:
        """Returns true if the server has exited or logged an error since its last start."""
        error = r'^(\S+ +ERROR |{"level":"error")'
        return self.has_exited() or re.search(error, self.process.output(), re.MULTILINE) is not None

    def has(self, pattern: str) -> bool:
        return any(self.data.glob(pattern)) if "*" in pattern else (self.data / pattern).exists()

    def responds(self) -> bool:
        """Returns true once the server accepts connections from its peers."""
        with socket.socket() as probe:
            return probe.connect_ex((HOST, self.peer_port)) == 0

    def votes(self) -> bool:
        if self.program == ORIGINAL:
            return True
        # A member that etcd's API has added is an observer until it has caught up.
        ready = clients.http_request(self.admin_port, "/ready")
        is_voter = ready is not None and json.loads(ready)["details"]["role"] != "observer"
        return is_voter and clients.http_request(self.admin_port, "/readyz?voting") is not None

    def isolate(self) -> None:
        """Partitions the server from its peers. Clients still reach it."""
        note(f"isolate {self}")
        rules = f"meta skgid {self.group} tcp dport 2200-2299 drop; tcp dport {self.peer_port} drop;"
        self._filter(f"{rules} tcp sport {self.peer_port} drop;")

    def block_outgoing(self) -> None:
        """Refuses the server's connections to its peers. They still reach it."""
        note(f"block the connections of {self}")
        self._filter(f"meta skgid {self.group} tcp dport 2200-2299 reject with tcp reset;")

    def _filter(self, rules: str) -> None:
        run("nft", f"table inet {self.name} {{ chain output {{ type filter hook output priority 0; {rules} }}; }}")


class ZooServer(Server):
    """`quorate serve`, or ZooKeeper."""

    own_host = HOST
    is_observer = False

    def line(self, host: str = HOST) -> str:
        role = ":observer" if self.is_observer else ""
        return f"server.{self.number}={host}:{self.peer_port}:{self.peer_port + 50}{role};{HOST}:{self.client_port}"

    def target(self) -> Path:
        # Two of three ZooKeeper servers sometimes stall in an election, until `initLimit` has passed.
        init_limit = 8 if self.program == ORIGINAL else 30
        settings = [f"dataDir={self.data}", f"initLimit={init_limit}", "maxClientCnxns=0"]
        if self.listed:
            settings += [
                "standaloneEnabled=false",
                *(it.line(self.own_host if it is self else HOST) for it in self.listed),
            ]
        else:
            settings += [f"clientPortAddress={HOST}", f"clientPort={self.client_port}"]
        if self.program == ORIGINAL:
            settings += ["admin.enableServer=false", "preAllocSize=64", "tickTime=2000", "syncLimit=5"]
        else:
            settings += [f"admin.serverAddress={HOST}", f"admin.serverPort={self.admin_port}", *SETTINGS]
            settings += self._tls_settings() if self.has_peer_tls else []
        file = self.home / "zoo.cfg"
        file.write_text("".join(f"{it}\n" for it in [*settings, *self.options]))
        return file

    def _tls_settings(self) -> list[str]:
        """All servers of a lab share one key, and a certificate from one CA."""
        ca, ca_key, leaf, key, store = (
            self.home.parent / f"{it}.pem" for it in ("ca", "ca-key", "leaf", "key", "store")
        )
        if not store.exists():
            new = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
            run(*new, "-subj", "/CN=ca", "-keyout", ca_key, "-out", ca)
            extensions = ["-addext", f"subjectAltName=IP:{HOST}", "-addext", "basicConstraints=CA:FALSE"]
            run(*new, "-subj", "/CN=server", "-keyout", key, "-out", leaf, "-CA", ca, "-CAkey", ca_key, *extensions)
            store.write_text(key.read_text() + leaf.read_text())
        return ["sslQuorum=true", f"ssl.quorum.keyStore.location={store}", f"ssl.quorum.trustStore.location={ca}"]

    def command(self) -> list[object]:
        if self.program != ORIGINAL:
            return [self.program, "serve", self.target()]
        java = ["java", "-Xmx128m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]
        jars = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar"
        return [*java, "-cp", jars, "org.apache.zookeeper.server.quorum.QuorumPeerMain", self.target()]

    def wipe(self) -> None:
        super().wipe()
        (self.data / "myid").write_text(f"{self.number}\n")

    def put(self, key: str) -> int | None:
        return clients.zookeeper_put(self.client_port, key)

    def keys(self) -> set[str] | None:
        return clients.zookeeper_keys(self.client_port)


class EtcdMember(Server):
    """`quorate etcd`, or etcd."""

    # It also listens at this member's peer address, as if it had been given that IP address.
    borrows_from: EtcdMember | None = None

    @property
    def client_url(self) -> str:
        return f"http://{HOST}:{self.client_port}"

    @property
    def peer_url(self) -> str:
        return f"{'https' if self.has_peer_tls else 'http'}://{HOST}:{self.peer_port}"

    def identity_flags(self) -> list[str]:
        """Returns the flags that etcd and `etcdutl snapshot restore` have in common."""
        cluster = ",".join(f"{it.name}={it.peer_url}" for it in self.listed)
        own = [f"--name={self.name}", f"--data-dir={self.data}", f"--initial-advertise-peer-urls={self.peer_url}"]
        return [*own, f"--initial-cluster={cluster}"]

    def target(self) -> Path:
        return self.data

    def command(self) -> list[object]:
        listened = ",".join(it.peer_url for it in (self, self.borrows_from) if it)
        flags = [*self.identity_flags(), f"--listen-peer-urls={listened}", *self.options]
        flags += ["--peer-auto-tls"] if self.has_peer_tls else []
        flags += [f"--listen-client-urls={self.client_url}", f"--advertise-client-urls={self.client_url}"]
        if self.program == ORIGINAL:
            return [ETCD_TOOLS / "etcd", *flags]
        settings = ["admin.enableServer=true", f"admin.serverPort={self.admin_port}", *SETTINGS]
        return [self.program, "etcd", *flags, *(f"--set={it}" for it in settings)]

    def call(self, method: str, **fields: object) -> dict[str, Any] | None:
        return clients.etcd_call(self.client_port, method, **fields)

    def etcdctl(self, *words: object) -> str:
        return run(ETCD_TOOLS / "etcdctl", f"--endpoints={self.client_url}", *patient_flags(), *words)

    def restore_with_etcdutl(self, snapshot: Path) -> None:
        self.wipe()
        run(ETCD_TOOLS / "etcdutl", "snapshot", "restore", snapshot, *self.identity_flags())

    def put(self, key: str) -> int | None:
        return clients.etcd_put(self.client_port, key)

    def keys(self) -> set[str] | None:
        return clients.etcd_keys(self.client_port)


def patient_flags() -> list[str]:
    """Returns etcdctl's flags for a loaded machine."""
    return ["--dial-timeout=20s", "--command-timeout=20s"]
