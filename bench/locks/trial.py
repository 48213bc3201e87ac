#!/usr/bin/env python3
"""Are there ever two? Commands under `quorate lock`, `etcdctl lock` and kazoo's Lock, while one thing goes wrong.

    bench/locks/trial.py --quorate target/dist/quorate [--trials 100] [--etcd DIR]

Of each pair, one command holds the lock and one waits; then the holder's process is killed, or stopped until the
other has begun, or its network is cut. The commands are the witnesses: each takes a file lock for as long as anything
of it lives. `tests/compatibility/cli/lock_trials.rs` asks more of `quorate lock`. Needs flock,
and kazoo and etcd for their part.
"""

import argparse
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

TOGETHER = 10
SESSION = 3
FAULTS = ["killed", "stopped", "cut off"]

WORK = """
exec 9>>"$RECORD.held"
flock -n 9 || echo two >>"$RECORD"
echo begin >>"$RECORD"
sleep 60
"""

KAZOO = """
import subprocess, sys
from kazoo.client import KazooClient
client = KazooClient(hosts=sys.argv[1], timeout=float(sys.argv[2]))
client.start()
with client.Lock(sys.argv[3]):
    subprocess.run(sys.argv[4:])
client.stop()
"""


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def forward(port, target):
    """A network of its own for one side. Stopped, it loses everything and closes nothing."""

    def pump(source, sink):
        try:
            while data := source.recv(65536):
                sink.sendall(data)
        except OSError:
            pass
        for stream in (source, sink):
            try:
                stream.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    with socket.create_server(("127.0.0.1", port)) as listener:
        while True:
            client, _ = listener.accept()
            server = socket.create_connection(("127.0.0.1", target))
            for ends in ((client, server), (server, client)):
                threading.Thread(target=pump, args=ends, daemon=True).start()


def wait_for_port(port):
    for _ in range(300):
        try:
            socket.create_connection(("127.0.0.1", port)).close()
            return
        except OSError:
            time.sleep(0.1)
    sys.exit(f"nothing listens at {port}")


def begun(record):
    try:
        with open(record) as file:
            return file.read().count("begin")
    except FileNotFoundError:
        return 0


def wait_until(condition, limit=60):
    until = time.monotonic() + limit
    while not condition():
        if time.monotonic() > until:
            sys.exit("a command should have begun")
        time.sleep(0.02)


def one_round(command, port, fault, first, count, folder):
    """Returns how often two commands were at work at once."""
    proxy_port = free_port()
    proxy = subprocess.Popen([sys.executable, __file__, "--forward", str(proxy_port), str(port)])
    started = [proxy]
    try:
        wait_for_port(proxy_port)
        return one_fault(command, (proxy_port, port), proxy, fault, range(first, first + count), folder, started)
    finally:
        for process in started:
            process.kill()
            process.wait()
        # What is left of the commands is in the sessions that were made for them, or has ended with quorate.
        for process in started[1:]:
            try:
                os.killpg(process.pid, signal.SIGKILL)
            except ProcessLookupError:
                pass


def one_fault(command, ports, proxy, fault, numbers, folder, started):
    proxy_port, port = ports

    def start(number, through):
        record = f"{folder}/{number}"
        words = command(through, f"trial-{number}") + ["sh", "-c", WORK]
        process = subprocess.Popen(
            words,
            env={**os.environ, "RECORD": record},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        started.append(process)
        return record, process

    holders = [start(number, proxy_port) for number in numbers]
    wait_until(lambda: all(begun(record) == 1 for record, _ in holders))
    for number in numbers:
        start(number, port)
    time.sleep(1)
    for _, process in holders:
        if fault == "killed":
            process.kill()
        elif fault == "stopped":
            process.send_signal(signal.SIGSTOP)
    if fault == "cut off":
        proxy.send_signal(signal.SIGSTOP)
    wait_until(lambda: all(begun(record) == 2 for record, _ in holders))
    for _, process in holders:
        if fault == "stopped":
            process.send_signal(signal.SIGCONT)
    time.sleep(0.3)
    twice = sum("two" in Path(record).read_text() for record, _ in holders)
    return twice


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quorate", required=True, help="the binary")
    parser.add_argument("--etcd", help="the folder with etcd and etcdctl")
    parser.add_argument("--trials", type=int, default=100)
    parser.add_argument("--fault", choices=FAULTS, help="only this fault")
    options = parser.parse_args()
    faults = [options.fault] if options.fault else FAULTS
    quorate = os.path.abspath(options.quorate)

    with tempfile.TemporaryDirectory() as folder, open(f"{folder}/log", "w") as log:
        port, servers = free_port(), []
        environment = {"QUORATE_TICK_MS": "500", **os.environ}
        serve = [quorate, "serve", "--data-dir", f"{folder}/quorate", "--client-port", str(port)]
        servers.append(subprocess.Popen(serve, env=environment, stdout=log, stderr=log))
        tools = {
            "quorate lock": (
                port,
                lambda port, name: [
                    quorate,
                    "lock",
                    f"/{name}",
                    "--server",
                    f"127.0.0.1:{port}",
                    "--session-timeout",
                    f"{SESSION}s",
                    "--",
                ],
            ),
            "kazoo Lock": (
                port,
                lambda port, name: [
                    sys.executable,
                    "-c",
                    KAZOO,
                    f"127.0.0.1:{port}",
                    str(SESSION),
                    f"/kazoo/{name}",
                ],
            ),
        }
        if options.etcd:
            clients, peers = free_port(), free_port()
            client, peer = f"http://127.0.0.1:{clients}", f"http://127.0.0.1:{peers}"
            servers.append(
                subprocess.Popen(
                    [
                        f"{options.etcd}/etcd",
                        "--data-dir",
                        f"{folder}/etcd",
                        "--listen-client-urls",
                        client,
                        "--advertise-client-urls",
                        client,
                        "--listen-peer-urls",
                        peer,
                        "--initial-advertise-peer-urls",
                        peer,
                        "--initial-cluster",
                        f"default={peer}",
                    ],
                    stdout=log,
                    stderr=log,
                )
            )
            tools["etcdctl lock"] = (
                clients,
                lambda port, name: [
                    f"{options.etcd}/etcdctl",
                    "--endpoints",
                    f"127.0.0.1:{port}",
                    "lock",
                    "--ttl",
                    str(SESSION),
                    "--",
                    name,
                ],
            )
        print(f"{'':14}{''.join(f'{it:>12}' for it in faults)}   of {options.trials} each with two at once")
        try:
            for tool, (port, command) in tools.items():
                wait_for_port(port)
                line = f"{tool:14}"
                for fault in faults:
                    twice = 0
                    for first in range(0, options.trials, TOGETHER):
                        count = min(TOGETHER, options.trials - first)
                        with tempfile.TemporaryDirectory() as records:
                            twice += one_round(command, port, fault, first, count, records)
                    line += f"{twice:12}"
                print(line, flush=True)
        finally:
            for server in servers:
                server.kill()
                server.wait()


if len(sys.argv) == 4 and sys.argv[1] == "--forward":
    forward(int(sys.argv[2]), int(sys.argv[3]))
else:
    main()
