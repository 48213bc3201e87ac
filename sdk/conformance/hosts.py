"""Three servers of Quorate or Apache ZooKeeper, each in a network namespace of its own. Needs root."""

import contextlib
import ctypes
import subprocess
from collections.abc import Iterator
from pathlib import Path

from servers import LIMIT_S, ZOOKEEPER, ZOOKEEPER_SETTINGS, mode, wait_until

from tests.support.product import QUORATE, serve

_CLONE_NEWNET = 0x40000000
_SUBNET, _PORT = "10.0.0", 2181

# Firewall rules for a host's incoming and outgoing packets.
DROP_ALL = "drop"
DROP_CLIENTS = f"tcp dport {_PORT} drop; tcp sport {_PORT} drop"
REFUSE_NEW_CLIENTS = f"tcp dport {_PORT} tcp flags == syn reject with tcp reset"


def _ip(*commands: str, prefix: tuple[str, ...] = ()) -> None:
    subprocess.run([*prefix, "ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


class Host:
    def __init__(self, number: int, program: list[str], home: Path, stack: contextlib.ExitStack) -> None:
        self.address, self._program, self._home = f"{_SUBNET}.{number}:{_PORT}", program, home
        # This process keeps the namespace while the server is down.
        words = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
        keeper = stack.enter_context(subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        keeper.stdout.readline()
        self._enter = ("nsenter", "--net", f"--target={keeper.pid}")
        _ip(f"link add name host{number} master switch up type veth peer name eth0 netns {keeper.pid}")
        _ip("link set lo up", f"address add {_SUBNET}.{number}/24 dev eth0", "link set eth0 up", prefix=self._enter)
        self._number, self._stack = number, stack
        self.start()

    def start(self) -> None:
        # A server on a real host does not compete with its clients for CPU. Linux shares CPU between sessions first.
        words = [*self._enter, "setsid", "nice", "-n", "-10", *self._program]
        members = [f"server.{it}={_SUBNET}.{it}:2888:3888" for it in (1, 2, 3)]
        settings = [*ZOOKEEPER_SETTINGS, *members, f"clientPort={_PORT}"]
        self.process = serve(self._stack, self._home, settings, self._number, words)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(LIMIT_S)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def filter(self, rules: str) -> None:
        """Replaces the firewall's rules."""
        chains = [f"chain {it} {{ type filter hook {it} priority 0; {rules}\n}}" for it in ("input", "output")]
        script = "\n".join(["flush ruleset", "table inet faults {", *chains, "}", ""])
        subprocess.run([*self._enter, "nft", "--file", "-"], input=script, text=True, check=True)


@contextlib.contextmanager
def filtered(hosts: list[Host], rules: str) -> Iterator[None]:
    for host in hosts:
        host.filter(rules)
    yield
    for host in hosts:
        host.filter("")


def leader_first(hosts: list[Host]) -> list[Host]:
    """Waits until all of these hosts serve."""

    def ordered() -> list[Host]:
        modes = {it: mode(it.address) for it in hosts}
        is_ready = all(modes.values()) and list(modes.values()).count("leader") == 1
        return sorted(hosts, key=lambda it: modes[it] != "leader") if is_ready else []

    return wait_until(ordered, "the servers to elect a leader")


@contextlib.contextmanager
def three_hosts(directory: Path, is_zookeeper: bool) -> Iterator[list[Host]]:
    """Moves this thread, and all that it starts, to a new network for good. Yields its hosts, the leader first."""
    if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "cannot create a network namespace: run this as root")
    _ip("link set lo up", "link add name switch address 02:00:00:00:00:01 up type bridge")
    _ip(f"address add {_SUBNET}.254/24 dev switch")
    program = ZOOKEEPER if is_zookeeper else [QUORATE, "serve"]
    with contextlib.ExitStack() as stack:
        yield leader_first([Host(it, program, directory / f"server-{it}", stack) for it in (1, 2, 3)])
