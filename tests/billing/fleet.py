"""Instances of a billing service, each in its own process group and with its own link to the ensemble."""

import os
import signal
import subprocess
import sys
from contextlib import closing, suppress
from functools import cache
from http.client import HTTPConnection
from pathlib import Path
from typing import TYPE_CHECKING

from database import Database
from support import EXAMPLE, HERE, LIMIT_S, ROOT, wait_for

from tests.support.product import USER_ENVIRONMENT, free_port

if TYPE_CHECKING:
    from quorate_locks.testing import Ensemble, Link

BUILD = ROOT / "target/billing"
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{BUILD}/classes:{BUILD}/jars/*"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--worker-class=uvicorn_worker.UvicornWorker", "--workers=2"]
SERVICES = {
    # With the default timeout, gunicorn could kill a worker that the test has paused.
    "python": [*GUNICORN, "--preload", "--timeout=0", "--no-control-socket", "billing:app"],
    "go": [f"{BUILD}/billing"],
    "java": [*JAVA, "billing.Application"],
}
INTERVAL = "BILLING_INTERVAL_SECONDS"
PLAIN = {"python": [sys.executable, f"{HERE}/plain/plain.py"], "go": [f"{BUILD}/plain"], "java": [*JAVA, "Plain"]}


@cache
def build(language: str) -> None:
    subprocess.run([HERE / "check", language], env=USER_ENVIRONMENT, check=True)


class Service:
    """A running service that connects to `servers`."""

    def __init__(self, name: str, command: list[str], servers: str, database_url: str, logs: Path) -> None:
        self.name, self._port, self._log = name, free_port(), logs / f"{name}.log"
        environment = os.environ | {
            "QUORATE_SERVER": servers,
            "DATABASE_URL": f"{database_url}&application_name={name}",
            "SPRING_DATASOURCE_URL": f"jdbc:{database_url}&ApplicationName={name}",
            "LISTEN": f"127.0.0.1:{self._port}",
            "GUNICORN_CMD_ARGS": f"--bind=127.0.0.1:{self._port}",
            "SERVER_ADDRESS": "127.0.0.1",
            "SERVER_PORT": str(self._port),
            "PYTHONPATH": f"{ROOT}/sdk/python/src:{EXAMPLE}/python",
        }
        with self._log.open("w") as log:
            self.process = subprocess.Popen(command, env=environment, stdout=log, stderr=log, start_new_session=True)

    def send(self, method: str, path: str) -> HTTPConnection:
        connection = HTTPConnection("127.0.0.1", self._port, timeout=LIMIT_S)
        connection.request(method, path)
        return connection

    def pay(self, order: int) -> HTTPConnection:
        return self.send("POST", f"/orders/{order}/pay")

    def is_live(self) -> bool:
        assert self.process.poll() is None, f"{self.name} has exited: see {self._log}"
        try:
            return receive(self.send("GET", "/livez"))[0] == 200
        except ConnectionError:
            return False

    def signal_group(self, number: signal.Signals) -> None:
        os.killpg(self.process.pid, number)

    def await_exit(self) -> None:
        # A JVM reports SIGTERM in its exit code even after a clean shutdown.
        assert self.process.wait(LIMIT_S) in (0, 128 + signal.SIGTERM), f"see {self._log}"

    def kill(self) -> None:
        if self.process.returncode is None:
            with suppress(ProcessLookupError):
                self.signal_group(signal.SIGKILL)
            self.process.wait()


class Instance(Service):
    """A service behind a link, which the test can cut."""

    def __init__(self, name: str, command: list[str], link: Link, database_url: str, logs: Path) -> None:
        super().__init__(name, command, link.connect, database_url, logs)
        self.link = link


def receive(connection: HTTPConnection) -> tuple[int, bytes]:
    with closing(connection):
        response = connection.getresponse()
        return response.status, response.read()


class Fleet:
    def __init__(self, language: str, ensemble: Ensemble, database: Database, logs: Path) -> None:
        self._language, self._ensemble, self._database, self._logs = language, ensemble, database, logs
        self.instances: dict[str, Instance] = {}

    def start(self, count: int, *, plain: bool = False, partitioned: bool = False) -> list[Instance]:
        command = (PLAIN if plain else SERVICES)[self._language]
        names = [f"{'plain' if plain else 'new'}-{len(self.instances) + i}" for i in range(count)]
        for name in names:
            link = self._ensemble.link()
            if partitioned:
                link.cut()
            self.instances[name] = Instance(name, command, link, self._database.url, self._logs)
        for name in names:
            wait_for(f"{name} to start", self.instances[name].is_live)
        return [self.instances[name] for name in names]

    def others(self, name: str) -> list[Instance]:
        return [it for it in self.instances.values() if it.name != name and it.process.returncode is None]

    def close(self) -> None:
        print("the instances' logs are in", self._logs)
        for instance in self.instances.values():
            instance.kill()
