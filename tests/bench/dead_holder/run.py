#!/usr/bin/env python3
"""Measures the time from `kill -9` of a leader process to the first action of its successor, and prints a table.

Each round kills one leader per setup, in a shuffled order, so that all setups see the same machine load. A trial
starts a leader and a successor on a new path, waits until the successor is queued, and kills the leader after a random
delay, because expiry depends on the phase of heartbeats and server ticks. The successor prints CLOCK_MONOTONIC once
it leads. Quorate, Apache ZooKeeper and etcd each run as a single server on 127.0.0.1.

Requires Linux, a C compiler, a JDK, Debian's zookeeper, libcurator-recipes-java, etcd-server and etcd-client, and
`pip install kazoo`; .ci/setup installs these packages.
"""

import argparse
import contextlib
import logging
import os
import random
import re
import select
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from importlib.metadata import version
from pathlib import Path

from kazoo.client import KazooClient

sys.path.append(str(Path(__file__).resolve().parents[3]))
from tests.support import product

HERE = Path(__file__).resolve().parent
JARS_DIRECTORY = Path("/usr/share/java")
JARS = "zookeeper zookeeper-jute curator-client curator-framework curator-recipes guava slf4j-api slf4j-nop"
SESSION_SECONDS = 4
WAIT_SECONDS = 60
# The caller's variables could change a setting or point a client at another server.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("QUORATE_", "ETCD"))}
# Arguments: the quorate binary, the server, and the command to supervise, whose last argument is its ticket file.
SUPERVISOR = """
quorate=$1 server=$2
shift 2
for ticket; do :; done
"$@"
exec "$quorate" sessions close --server "$server" --ticket-file "$ticket" >&2
"""

Process = subprocess.Popen[bytes]


@dataclass
class Setup:
    """One row of the table."""

    client: str
    server: str
    # Takes the election's path and a ticket file, and returns a candidate's command line.
    command: Callable[[str, str], list[str]]
    # Takes the election's path, and returns the number of candidates.
    candidates: Callable[[str], int]
    # The candidate prints no timestamp, so its output is piped through stamp.c.
    needs_stamp: bool = False
    samples_ms: list[float] = field(default_factory=list)


def until(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(0.05)


def output_of(*command: str) -> str:
    return subprocess.check_output(command, text=True, env=ENVIRONMENT, timeout=WAIT_SECONDS)


def version_in(text: str) -> str:
    match = re.search(r"\d+\.\d+\.\d+", text)
    return match.group() if match else "(unknown version)"


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def stop(process: Process) -> None:
    """Kills a process with its process group. Closing its output also ends a stamp.c that has left the group."""
    if process.returncode is None:
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
    for pipe in (process.stdin, process.stdout):
        if pipe:
            pipe.close()


def spawn(cleanup: contextlib.ExitStack, command: list[str], log: Path, stdin: int = subprocess.PIPE) -> Process:
    with log.open("ab") as file:
        process = subprocess.Popen(
            command, stdin=stdin, stdout=subprocess.PIPE, stderr=file, env=ENVIRONMENT, start_new_session=True
        )
    cleanup.callback(stop, process)
    return process


def start_setups(options: argparse.Namespace, directory: Path, cleanup: contextlib.ExitStack) -> list[Setup]:
    """Builds the candidates and starts the three servers."""
    ports = range(options.port, options.port + 6)
    for port in ports:
        # Fails if the port is taken, so that no trial runs against another server.
        socket.create_server(("127.0.0.1", port)).close()
    quorate_port, admin_port, quorate_etcd_port, zookeeper_port, etcd_port, peer_port = ports
    quorate, zookeeper, etcd = (f"127.0.0.1:{port}" for port in (quorate_port, zookeeper_port, etcd_port))
    binary, stamp = options.quorate, str(directory / "stamp")
    jars = ":".join(f"{JARS_DIRECTORY}/{jar}.jar" for jar in JARS.split())
    server_jars = options.zookeeper_classpath or f"{JARS_DIRECTORY}/slf4j-simple.jar:{jars}"
    subprocess.run(["cc", "-std=gnu23", "-O2", "-o", stamp, HERE / "stamp.c"], check=True)
    subprocess.run(["javac", "-nowarn", "-cp", jars, "-d", directory, HERE / "Candidate.java"], check=True)

    def wait_for(name: str, port: int, process: subprocess.Popen[str]) -> None:
        until(lambda: process.poll() is not None or is_listening(port), f"{name} to listen")
        if process.returncode is not None:
            raise RuntimeError(f"{name} exited with {process.returncode}: see {directory / name}.log")

    words = [binary, "serve", f"--data-dir={directory}/quorate", f"--tick-ms={options.tick_ms}"]
    words += [f"--client-port={quorate_port}", f"--admin-port={admin_port}", f"--etcd-port={quorate_etcd_port}"]
    wait_for("quorate", quorate_port, product.spawn(cleanup, words, directory / "quorate.log"))
    settings = [f"tickTime={options.tick_ms}", f"clientPort={zookeeper_port}", "clientPortAddress=127.0.0.1"]
    words = ["java", "-Dzookeeper.admin.enableServer=false", "-cp", server_jars]
    words += ["org.apache.zookeeper.server.ZooKeeperServerMain"]
    wait_for("zookeeper", zookeeper_port, product.serve(cleanup, directory / "zookeeper", settings, program=words))
    peer = f"http://127.0.0.1:{peer_port}"
    words = [options.etcd, f"--data-dir={directory}/etcd", f"--initial-cluster=default={peer}"]
    words += [f"--listen-client-urls=http://{etcd}", f"--advertise-client-urls=http://{etcd}"]
    words += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
    wait_for("etcd", etcd_port, product.spawn(cleanup, words, directory / "etcd.log"))

    def znode_counter(server: str) -> Callable[[str], int]:
        client = KazooClient(server, timeout=30)
        client.start(timeout=WAIT_SECONDS)
        cleanup.callback(client.stop)
        return lambda path: sum("-kazoo-" not in name for name in client.get_children(path))

    def elect(path: str, *command: str) -> list[str]:
        return [binary, "elect", path, "--server", quorate, f"--session-timeout={SESSION_SECONDS}s", *command]

    session_ms = str(SESSION_SECONDS * 1000)
    kazoo = [sys.executable, str(HERE / "candidate.py")]
    supervisor = ["sh", "-c", SUPERVISOR, "supervisor", binary, quorate]
    etcdctl = [options.etcdctl, f"--endpoints=http://{etcd}", f"--dial-timeout={WAIT_SECONDS}s"]
    on_quorate, on_zookeeper = znode_counter(quorate), znode_counter(zookeeper)
    quorate_name = f"Quorate {version_in(output_of(binary, '--version'))}"
    zookeeper_version = version_in(output_of("java", "-cp", server_jars, "org.apache.zookeeper.Version"))
    zookeeper_name = f"Apache ZooKeeper {zookeeper_version}"
    # Debian installs each jar under a second name that includes the version.
    curator_version = version_in(" ".join(jar.name for jar in JARS_DIRECTORY.glob("curator-recipes*.jar")))
    return [
        Setup("`quorate elect -- CMD`", quorate_name, lambda path, _: elect(path, "--", stamp), on_quorate),
        Setup(
            f"kazoo {version('kazoo')} `Election`, supervisor runs `quorate sessions close`",
            quorate_name,
            lambda path, ticket: [*supervisor, *kazoo, quorate, path, session_ms, ticket],
            on_quorate,
        ),
        Setup(
            "`quorate elect` without a command", quorate_name, lambda path, _: elect(path), on_quorate, needs_stamp=True
        ),
        Setup(
            f"Curator {curator_version} `LeaderLatch`",
            zookeeper_name,
            lambda path, _: ["java", "-cp", f"{jars}:{directory}", "Candidate", zookeeper, path, session_ms],
            on_zookeeper,
        ),
        Setup(
            f"kazoo {version('kazoo')} `Election`",
            zookeeper_name,
            lambda path, _: [*kazoo, zookeeper, path, session_ms],
            on_zookeeper,
        ),
        # `etcdctl elect` has a fixed TTL. Both commands use Go's concurrency package and wait in the same way.
        Setup(
            f"etcdctl {version_in(output_of(options.etcdctl, 'version'))} `lock --ttl` (Go's `concurrency` package)",
            f"etcd {version_in(output_of(options.etcd, '--version'))}",
            lambda path, _: [*etcdctl, "lock", f"--ttl={SESSION_SECONDS}", path, stamp],
            lambda path: len(output_of(*etcdctl, "get", "--prefix", "--keys-only", f"{path}/").split()),
        ),
    ]


def read_leadership(process: Process) -> list[int]:
    """Waits until a candidate leads. Returns its timestamp and, if it prints one, its process ID."""
    assert process.stdout
    if not select.select([process.stdout], [], [], WAIT_SECONDS)[0]:
        raise TimeoutError(f"timed out waiting for a candidate to lead: {process.args!r}")
    line = process.stdout.readline()
    if not line:
        raise RuntimeError(f"a candidate exited before it led: {process.args!r}")
    return [int(word) for word in line.split()]


def trial(setup: Setup, directory: Path, name: str, delay_seconds: float) -> float:
    """Kills one leader, and returns the failover time in milliseconds."""
    path, log = f"/{name}", directory / f"{name}.log"
    with contextlib.ExitStack() as cleanup:

        def start(role: str) -> tuple[Process, Process]:
            """Returns a candidate and the process that prints its timestamp."""
            candidate = spawn(cleanup, setup.command(path, str(directory / f"{name}-{role}.ticket")), log)
            if not setup.needs_stamp:
                return candidate, candidate
            assert candidate.stdout
            return candidate, spawn(cleanup, [str(directory / "stamp"), "wait"], log, candidate.stdout.fileno())

        leader, leader_output = start("leader")
        _, *reported_pid = read_leadership(leader_output)
        _, successor_output = start("successor")
        until(lambda: setup.candidates(path) == 2, f"the successor to queue at {path}")
        time.sleep(delay_seconds)
        killed_ns = time.clock_gettime_ns(time.CLOCK_MONOTONIC)
        # A supervised leader is a child of the process that was started.
        os.kill(reported_pid[0] if reported_pid else leader.pid, signal.SIGKILL)
        acted_ns = read_leadership(successor_output)[0]
        if not killed_ns < acted_ns <= time.clock_gettime_ns(time.CLOCK_MONOTONIC):
            raise RuntimeError(f"the successor led before the kill, or uses another clock: see {log}")
        return (acted_ns - killed_ns) / 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    binary = os.environ.get("QUORATE_BIN", str(HERE.parents[2] / "target/dist/quorate"))
    parser.add_argument("-n", "--kills", type=int, default=10, help="kills per setup (default: 10)")
    parser.add_argument("--quorate", default=binary, help="binary (default: QUORATE_BIN, or target/dist/quorate)")
    parser.add_argument("--zookeeper-classpath", help="class path of the ZooKeeper server (default: Debian's jars)")
    parser.add_argument("--etcd", default="etcd", help="etcd's server (default: from PATH)")
    parser.add_argument("--etcdctl", default="etcdctl", help="etcd's client (default: from PATH)")
    parser.add_argument("--tick-ms", type=int, default=2000, help="tickTime of Quorate and ZooKeeper (default: 2000)")
    parser.add_argument("--port", type=int, default=27100, help="first of six consecutive ports (default: 27100)")
    parser.add_argument("--seed", type=int, default=1, help="seed of the order and the delays (default: 1)")
    options = parser.parse_args()
    if options.kills < 1:
        parser.error("--kills must be at least 1")
    if not 2 * options.tick_ms <= SESSION_SECONDS * 1000 <= 20 * options.tick_ms:
        parser.error(f"--tick-ms must allow a session timeout of {SESSION_SECONDS} s, which has to be 2 to 20 ticks")
    logging.disable()
    chance = random.Random(options.seed)
    directory = Path(tempfile.mkdtemp(prefix="quorate-dead-holder-"))
    print(f"logs, kept if the run fails: {directory}", file=sys.stderr)
    with contextlib.ExitStack() as cleanup:
        setups = start_setups(options, directory, cleanup)
        for number in range(1, options.kills + 1):
            for index, setup in chance.sample(list(enumerate(setups)), len(setups)):
                took_ms = trial(setup, directory, f"election-{index}-{number}", chance.uniform(0, SESSION_SECONDS))
                setup.samples_ms.append(took_ms)
                print(f"{number}/{options.kills} {took_ms:7.1f} ms  {setup.client} on {setup.server}", file=sys.stderr)
    shutil.rmtree(directory)
    print(
        f"Time from `kill -9` of the leader to its successor's first action. Kills per row: {options.kills}; "
        f"session timeout or TTL: {SESSION_SECONDS} s; tickTime: {options.tick_ms} ms; single servers; "
        f"{os.cpu_count()} CPUs.\n"
    )
    print("| Client | Server | Median | Maximum |\n| --- | --- | ---: | ---: |")
    for setup in setups:
        median, maximum = statistics.median(setup.samples_ms), max(setup.samples_ms)
        print(f"| {setup.client} | {setup.server} | {median:,.0f} ms | {maximum:,.0f} ms |")


if __name__ == "__main__":
    main()
