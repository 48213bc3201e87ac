"""Three servers that are known only by their names in a private /etc/hosts."""

import os
import socket
import struct
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from threading import Event

from support import LIMIT_S

from tests.support.product import serve

NAMES = {number: f"server-{number}.quorate.test" for number in (1, 2, 3)}
PORT = 2181
SETTINGS = ["tickTime=2000", "initLimit=10", "syncLimit=5", "admin.enableServer=false"]
CONNECT = ",".join(f"{name}:{PORT}" for name in NAMES.values())
# ZooKeeper's request for a new session of 4 s, after its length.
HANDSHAKE = struct.pack(">iiqiqi16s?", 45, 0, 0, 4000, 0, 16, b"", False)


def grants_session(address: str) -> bool:
    """Uses no client library, whose back-off would delay the observation."""
    with suppress(OSError), socket.create_connection((address, PORT), 5) as link, link.makefile("rb") as response:
        link.sendall(HANDSHAKE)
        header = response.read(20)
        return len(header) == 20 and struct.unpack(">iiiq", header)[2] > 0
    return False


class NamedServers:
    def __init__(self, cleanup: ExitStack, directory: Path) -> None:
        assert os.getpid() == 1, "this replaces /etc/hosts: start it with run_isolated"
        self._cleanup, self._directory, self._hosts = cleanup, directory, directory / "hosts"
        self._addresses = {number: f"127.0.1.{number}" for number in NAMES}
        self._processes: dict[int, subprocess.Popen[str]] = {}
        self._hosts.touch()
        self._publish()
        subprocess.run(["mount", "--bind", self._hosts, "/etc/hosts"], check=True)

    def _publish(self) -> None:
        """Overwrites the file without truncating it, so that no lookup finds it empty."""
        lines = [f"{self._addresses[number]} {name}\n" for number, name in NAMES.items()]
        with self._hosts.open("r+") as hosts:
            hosts.write("".join([f"127.0.0.1 localhost {socket.gethostname()}\n", *lines]))

    def start(self, *numbers: int) -> float:
        """Returns the time at which the first of these servers accepted a session."""
        peers = [f"server.{number}={name}:2888:3888;{name}:{PORT}" for number, name in NAMES.items()]
        for number in numbers:
            data = self._directory / f"server-{number}"
            self._processes[number] = serve(self._cleanup, data, [*SETTINGS, *peers], number)
        return self.first_session(*numbers)

    def kill(self) -> None:
        for process in self._processes.values():
            process.kill()
        for process in self._processes.values():
            process.wait()

    def stop_and_readdress(self, number: int) -> None:
        self._processes[number].terminate()
        self._processes[number].wait(LIMIT_S)
        assert not grants_session(self._addresses[number])
        self._addresses[number] = f"127.0.2.{number}"
        self._publish()

    def assert_old_addresses_are_unused(self) -> None:
        """A server that listens on every address would let a client pass without a new lookup."""
        assert not any(grants_session(f"127.0.1.{number}") for number in NAMES)

    def first_session(self, *numbers: int) -> float:
        """Polls these servers concurrently, and returns the time at which one first accepted a session."""
        times: list[float] = []
        is_over = Event()

        def poll(number: int) -> None:
            while not is_over.wait(0.02):
                if grants_session(self._addresses[number]):
                    times.append(time.time())
                    is_over.set()

        with ThreadPoolExecutor(len(numbers)) as pool:
            for number in numbers:
                pool.submit(poll, number)
            is_over.wait(LIMIT_S)
            is_over.set()
        assert times, f"timed out waiting for a session from the servers {numbers}"
        return min(times)
