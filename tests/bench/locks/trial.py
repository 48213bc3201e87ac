#!/usr/bin/env python3
"""Are there ever two? Commands under `quorate lock`, `etcdctl lock` and kazoo's Lock, while one thing goes wrong.

    tests/bench/locks/trial.py --quorate target/dist/quorate [--trials 100] [--etcd DIR]

Of each pair, one command holds the lock and one waits; then the holder's process is killed, or stopped until the
other has begun, or its network is cut. The commands are the witnesses: each takes a file lock for as long as anything
of it lives. `tests/compatibility/cli/lock_trials.rs` asks more of `quorate lock`. Needs flock and kazoo,
and etcd for its part. The servers, sessions and locks have their default settings.

With --library, the pairs are the conformance suite's drivers, whose work takes the same file lock and always ignores
the stop signal. Run `sdk/check drivers` first; `.ci/suite conformance` also builds Rust's driver.
"""

import argparse
import contextlib
import itertools
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import NamedTuple

from kazoo.client import KazooClient

ROOT = Path(__file__).resolve().parents[3]
sys.path += [str(ROOT), str(ROOT / "sdk/conformance"), str(ROOT / "sdk/python/src")]
import holders as drivers  # noqa: E402

from tests.support.product import free_port, spawn, use_known_environment  # noqa: E402

# By default, a server accepts 60 connections from one address.
TOGETHER = 25
FAULTS = ["killed", "stopped", "cut off"]
NUMBERS = itertools.count()

# Prints the drivers' events.
WORK = """
exec 9<"$0"
flock -n 9 || echo overlap
echo start
sleep 600
"""
IGNORE_STOP = 'trap "" TERM'

KAZOO = """
import subprocess, sys
from kazoo.client import KazooClient
client = KazooClient(hosts=sys.argv[1])
client.start()
with client.Lock(sys.argv[2]):
    subprocess.run(sys.argv[3:])
client.stop()
"""


class Tool(NamedTuple):
    port: int
    # Takes the server's address, the lock's path and the witness.
    command: Callable[[str, str, str], list[str]]
    # Counts the znodes of a lock's contenders. etcd has none.
    znodes: Callable[[str], int] | None


def driver(language: str, options: list[str], server: str, path: str, witness: str) -> list[str]:
    # A timeout of 0 and `measure` leave the client and the JVM at their defaults.
    return drivers.command(language, server, path, "trial", 0, witness, 1, ["measure", *options])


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


def is_serving(port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as server:
        server.sendall(b"srvr")
        return "Mode: " in server.makefile().read()
    return False


def events(record: str, name: str) -> int:
    return len(re.findall(rf"^{name}\b", Path(record).read_text(), re.MULTILINE))


def wait_until(condition, expected, log, limit=90):
    until = time.monotonic() + limit
    while not condition():
        if time.monotonic() > until:
            sys.exit(f"{expected}:\n{Path(log).read_text()}")
        time.sleep(0.02)


def one_round(tool, fault, count, folder):
    """Returns how often two commands were at work at once."""
    proxy_port = free_port()
    proxy = subprocess.Popen([sys.executable, __file__, "--forward", str(proxy_port), str(tool.port)])
    started = [proxy]
    try:
        wait_for_port(proxy_port)
        return one_fault(tool, proxy_port, proxy, fault, list(itertools.islice(NUMBERS, count)), folder, started)
    finally:
        for process in started:
            process.kill()
            process.wait()
        # What is left of the commands is in the sessions that were made for them, or has ended with quorate.
        for process in started[1:]:
            process.stdin.close()
            try:
                os.killpg(process.pid, signal.SIGKILL)
            except ProcessLookupError:
                pass


def one_fault(tool, proxy_port, proxy, fault, numbers, folder, started):
    def start(record, path, port):
        words = tool.command(f"127.0.0.1:{port}", path, f"{record}.held")
        with open(record, "a") as output, open(f"{record}.log", "a") as log:
            # A driver exits at the end of its input.
            process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=output, stderr=log, start_new_session=True)
        started.append(process)
        return process

    def start_pair(number: int) -> tuple[str, subprocess.Popen[bytes]]:
        record, path = f"{folder}/{number}", f"/trial-{number}"
        Path(f"{record}.held").touch()
        holder = start(record, path, proxy_port)
        wait_until(lambda: events(record, "start"), "a holder should have begun", f"{record}.log")
        held = tool.znodes and tool.znodes(path)
        start(record, path, tool.port)
        # A waiter that queued late would hide an overlap.
        wait_until(lambda: not tool.znodes or tool.znodes(path) > held, "a waiter should have queued", f"{record}.log")
        return record, holder

    with ThreadPoolExecutor(os.process_cpu_count()) as pool:
        holders = list(pool.map(start_pair, numbers))
    time.sleep(1)
    if any(process.poll() is not None or events(record, "signal") for record, process in holders):
        sys.exit("a holder has stopped before the fault")
    for _, process in holders:
        if fault == "killed":
            process.kill()
        elif fault == "stopped":
            process.send_signal(signal.SIGSTOP)
    if fault == "cut off":
        proxy.send_signal(signal.SIGSTOP)
    for record, _ in holders:
        wait_until(lambda record=record: events(record, "start") == 2, "a waiter should have begun", f"{record}.log")
    for _, process in holders:
        if fault == "stopped":
            process.send_signal(signal.SIGCONT)
    time.sleep(0.3)
    return sum(events(record, "overlap") for record, _ in holders)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quorate", required=True, help="the binary")
    parser.add_argument("--etcd", help="the folder with etcd and etcdctl")
    parser.add_argument("--trials", type=int, default=100)
    parser.add_argument("--fault", choices=FAULTS, help="only this fault")
    parser.add_argument("--ignore-stop", action="store_true", help="the commands ignore SIGTERM")
    parser.add_argument("--library", action="append", choices=["python", "go", "java", "rust"], help="repeatable")
    parser.add_argument("--tolerate", action="store_true", help="the libraries do not exit on an overrun")
    options = parser.parse_args()
    if options.tolerate and not options.library:
        parser.error("--tolerate needs --library")
    faults = [options.fault] if options.fault else FAULTS
    quorate = os.path.abspath(options.quorate)
    work = ["sh", "-c", IGNORE_STOP * options.ignore_stop + WORK]
    use_known_environment()

    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as cleanup:
        port, log = free_port(), Path(folder, "log")
        spawn(cleanup, [quorate, "serve", "--data-dir", f"{folder}/quorate", "--client-port", port], log)
        observer = KazooClient(f"127.0.0.1:{port}")
        on_quorate = partial(Tool, port, znodes=lambda path: len(observer.get_children(path)))
        commands = {
            "quorate lock": lambda server, path, held: [quorate, "lock", path, "--server", server, "--", *work, held],
            "kazoo Lock": lambda server, path, held: [sys.executable, "-c", KAZOO, server, path, *work, held],
        }
        libraries = {}
        for language in options.library or []:
            libraries[f"{language} library"] = partial(driver, language, ["connect", *["tolerate"] * options.tolerate])
            if language != "rust":
                libraries[f"{language} plain"] = partial(driver, language, ["plain"])
        tools = {name: on_quorate(command) for name, command in (libraries or commands).items()}
        if options.etcd:
            clients, peers = free_port(), free_port()
            client, peer = f"http://127.0.0.1:{clients}", f"http://127.0.0.1:{peers}"
            flags = [f"--data-dir={folder}/etcd", f"--initial-cluster=default={peer}"]
            flags += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
            flags += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
            spawn(cleanup, [f"{options.etcd}/etcd", *flags], log)
            etcdctl = [f"{options.etcd}/etcdctl", "lock", "--endpoints"]
            tools["etcdctl lock"] = Tool(
                clients, lambda server, path, held: [*etcdctl, server, "--", path, *work, held], None
            )
        print(f"{'':14}{''.join(f'{it:>12}' for it in faults)}   of {options.trials} each with two at once")
        try:
            wait_until(lambda: is_serving(port), "the server should have started", log)
            observer.start()
            for name, tool in tools.items():
                wait_for_port(tool.port)
                line = f"{name:14}"
                for fault in faults:
                    twice = 0
                    for first in range(0, options.trials, TOGETHER):
                        with tempfile.TemporaryDirectory() as records:
                            twice += one_round(tool, fault, min(TOGETHER, options.trials - first), records)
                    line += f"{twice:12}"
                print(line, flush=True)
        finally:
            observer.stop()


if len(sys.argv) == 4 and sys.argv[1] == "--forward":
    forward(int(sys.argv[2]), int(sys.argv[3]))
else:
    main()
