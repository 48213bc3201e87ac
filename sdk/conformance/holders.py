"""Starts drivers and judges their events: a flock detects overlaps, and each token must exceed the one before."""

import contextlib
import json
import os
import queue
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

from proxy import Link, OpaqueLink
from servers import LIMIT_S, wait_until

from tests.support.product import ENVIRONMENT, QUORATE, ROOT, spawn

BUILD = ROOT / "target" / "sdk"
LIBRARIES = ["python", "asyncio", "go", "java"]
IMPLEMENTATIONS = [*LIBRARIES, "rust", "cli"]
_CLI_RESULTS = {0: "ok", 1: "failed", 123: "lost", 124: "busy", 125: "refused"}
# Starting a process takes most of a cell's CPU time, and must not starve the holders that are already working.
starting = threading.Semaphore(len(os.sched_getaffinity(0)))


class Overlap(AssertionError):
    pass


def command(implementation, connect, path, identity, timeout_ms, witness, rounds, options, root=ROOT, binary=None):
    """`root` is the checkout whose libraries the driver uses, and `binary` is the CLI."""
    build = root / "target" / "sdk"
    options = [*options, implementation]
    arguments = [connect, path, identity, str(timeout_ms), str(witness), str(rounds), ",".join(options)]
    python = [
        "env",
        f"PYTHONPATH={root}/sdk/python/src",
        sys.executable,
        str(root / "sdk/conformance/drivers/driver.py"),
        *arguments,
    ]
    if implementation == "cli":
        # --wait also limits connecting, to one second for a try, which a loaded machine can exceed.
        flags = {"try": "--wait=10s", "wait": "--wait=10s", "kazoo": "--naming=kazoo", "delay": "--lock-delay=5m"}
        binary = binary or QUORATE
        verb = [binary, "elect" if "elect" in options else "lock", path, "--server", connect]
        verb += ["--id", identity]
        if timeout_ms:
            verb += [f"--session-timeout={timeout_ms}ms", "--grace=5m", f"--timeout={LIMIT_S}s"]
        return [*verb, *(flags[it] for it in options if it in flags), "--", *python]
    if implementation == "java":
        quick = [] if "measure" in options else ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "-Xms16m"]
        return ["java", f"@{build / 'java-options'}", *quick, "Driver", *arguments]
    if implementation == "rust":
        return [str(root / "target" / "debug" / "examples" / "conformance_driver"), *arguments]
    return [str(build / "go-driver"), *arguments] if implementation == "go" else python


class Holder:
    """A driver process behind its own link."""

    def __init__(self, cell, implementation, options, timeout_s, rounds, link):
        self.identity, self.link, self.token = f"{implementation}-{len(cell.holders)}", link, 0
        self.events, self.seen, self._cell = queue.Queue(), [], cell
        self.log = cell.directory / f"{self.identity}.log"
        chroot = "/conformance" if "chroot" in options and implementation != "go" else ""
        connect, path = link.connect + chroot, cell.path.removeprefix(chroot)
        arguments = (connect, path, self.identity, timeout_s * 1000, cell.witness, rounds, options)
        release = cell.released if "released" in options else ()
        variables = {}
        for security in {"tls", "sasl"}.intersection(options):
            variables = cell.servers.client_settings(security)
        with starting:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            words = command(implementation, *arguments, *release)
            self.process = spawn(cell.cleanup, words, self.log, env=ENVIRONMENT | variables, **pipes)
            cell.holders.append(self)
            threading.Thread(target=self._read, args=(implementation == "cli",), daemon=True).start()
            if implementation != "cli":
                self.expect("ready")

    def _read(self, is_cli):
        for line in self.process.stdout:
            event = self._cell.judge(self, line.strip())
            self.seen.append(event)
            if event not in ("end", "unhealthy"):
                self.events.put(event)
        code = self.process.wait()
        is_outage = code == 125 and "the ensemble is unavailable" in self.log.read_text()
        result = "unavailable" if is_outage else _CLI_RESULTS.get(code, code)
        self.events.put(f"result {result}" if is_cli else "exit")

    def expect(self, *expected, limit_s=LIMIT_S):
        """Returns the next event, which must be one of these."""
        try:
            event = self.events.get(timeout=limit_s)
        except queue.Empty:
            event = f"nothing within {limit_s} s"
        self._cell.check()
        assert event in expected, f"{self.identity}: expected {' or '.join(expected)}, but got {event}"
        return event

    def expect_nothing(self, for_s):
        with contextlib.suppress(queue.Empty):
            raise AssertionError(f"{self.identity}: expected nothing, but got {self.events.get(timeout=for_s)}")

    def tell(self, instruction):
        # The events tell whether the process was still there.
        with contextlib.suppress(BrokenPipeError):
            os.write(self.process.stdin.fileno(), f"{instruction}\n".encode())

    def finish(self, *results):
        self.tell("finish")
        self.expect(*(f"result {it}" for it in results or ["ok"]))

    def shut_down(self):
        self.process.send_signal(signal.SIGTERM)


class Cell:
    """One scenario with one implementation, on a path of its own."""

    def __init__(self, servers, admin, implementation, name, directory, released):
        """`released` has a release's checkout and binary."""
        self.released = Path(released[0]), released[1]
        self.servers, self.admin, self.implementation, self.name = servers, admin, implementation, name
        self.path, self.directory = f"/conformance/{name}", directory / name
        self.directory.mkdir(parents=True)
        self.witness = self.directory / "witness"
        self.witness.touch()
        self.holders, self.tokens, self._links, self._faults = [], [], [], []
        self._begun, self.cleanup = time.monotonic(), contextlib.ExitStack()

    def link(self, timeout_s_max=None):
        self._links.append(Link(self.servers.addresses, timeout_s_max and timeout_s_max * 1000))
        return self._links[-1]

    def tls_link(self):
        self._links.append(OpaqueLink(self.servers.tls_addresses))
        return self._links[-1]

    def start(self, *options, implementation=None, timeout_s=40, rounds=1, link=None):
        return Holder(self, implementation or self.implementation, options, timeout_s, rounds, link or self.link())

    def hold(self, *options, **settings):
        holder = self.start(*options, **settings)
        holder.expect("start")
        return holder

    def queue_up(self, *options, implementation="go", **settings):
        """Starts a contender, by default of the cheapest driver, and waits for its znode."""
        before = set(self.children())
        waiter = self.start(*options, implementation=implementation, **settings)
        wait_until(lambda: set(self.children()) - before or "start" in waiter.seen, f"{waiter.identity} to queue")
        return waiter

    def judge(self, holder, line):
        with open(self.directory / "events", "a") as events:
            print(f"{time.monotonic() - self._begun:7.3f} {holder.identity}: {line}", file=events)
        if line == "overlap":
            self._faults.append(Overlap(f"{holder.identity} started while another holder was working"))
        if line.startswith("start "):
            holder.token = int(line.split()[1])
            if self.tokens and holder.token <= self.tokens[-1]:
                self._faults.append(AssertionError(f"{holder.identity} has token {holder.token} after {self.tokens}"))
            self.tokens.append(holder.token)
            return "start"
        return line

    def check(self):
        if self._faults:
            raise self._faults[0]

    def children(self):
        self.admin.sync(self.path)
        names = self.admin.get_children(self.path) if self.admin.exists(self.path) else []
        return sorted(names, key=lambda name: name[-10:])

    def contenders(self):
        return [it for it in self.children() if "-kazoo-__lock__" not in it]

    def record(self):
        self.admin.sync(self.path)
        return json.loads(self.admin.get(self.path)[0])

    def quorate(self, verb, *arguments):
        """Runs a command on the cell's path, and returns its JSON output."""
        words = [QUORATE, verb, self.path, *arguments, "--output=json", f"--timeout={LIMIT_S}s"]
        words += ["--server", ",".join(self.servers.addresses)]
        done = subprocess.run(words, env=ENVIRONMENT, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{words}: {done.stderr}"
        return json.loads(done.stdout)

    def close(self):
        self.cleanup.close()
        for part in [*(it.process.stdin for it in self.holders), *self._links]:
            part.close()
