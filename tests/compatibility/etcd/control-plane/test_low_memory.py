"""Fills a member to its memory limit, and recovers through the Kubernetes API alone.

Kubernetes must write in order to free memory: it sets deletionTimestamp on namespaces and on objects with finalizers,
and the API server writes compact_rev_key before each compaction. A full server has to accept those writes.

Requires root, a memory cgroup (v1 or v2), iproute2, OpenSSL and PyYAML. QUORATE_BIN and KUBERNETES_BIN are described in
test_control_plane.py.
"""

import json
import os
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import pytest
from control_plane import CONTROLLER_LEASE, KUBERNETES, TIMEOUT_S, ControlPlane, run, spawn, until

from tests.support.product import QUORATE, run_isolated

LIMIT_BYTES = 256 << 20
LARGE_BYTES = 256 << 10
EVENTS_MAX = 1500
COMPACTION_INTERVAL_S = 5
REJECTION = b"the ensemble's capacity"
ETCD_URL = "http://127.0.0.1:2379"
NAMESPACES = "/api/v1/namespaces"
DEFAULT = f"{NAMESPACES}/default"
BULK = f"{NAMESPACES}/bulk"
# ConfigMaps with a finalizer. Both namespaces have them.
FINALIZED = ["finalized-1", "finalized-2", "finalized-3"]


def config_map(size: int, **metadata: object) -> dict[str, object]:
    return {"metadata": {"generateName": "object-"} | metadata, "data": {"value": "x" * size}}


class Cluster(ControlPlane):
    """A control plane on one member, which runs in a memory cgroup."""

    def __init__(self, work: Path, cgroup: Path) -> None:
        self.started = time.monotonic()
        join = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', cgroup / "cgroup.procs"]
        flags = f"""
            --data-dir={work}/data --listen-client-urls={ETCD_URL} --advertise-client-urls={ETCD_URL}
            --watch-progress-notify-interval=5s"""
        self.member = spawn(work / "quorate.log", *join, QUORATE, "etcd", *flags.split())
        super().__init__(work, f"--etcd-servers={ETCD_URL} --etcd-compaction-interval={COMPACTION_INTERVAL_S}s")

    def check_processes(self) -> None:
        assert self.member.poll() is None, f"the member exited with code {self.member.returncode}"
        assert self.api_server.poll() is None, f"the API server exited with code {self.api_server.returncode}"
        assert self.controllers.poll() is None, "the controller manager exited, probably because it lost its Lease"

    def report(self, stage: str) -> None:
        self.check_processes()
        print(f"{time.monotonic() - self.started:3.0f} s: {stage}", flush=True)

    def wait_for(self, event: str, condition: Callable[[], object], timeout_s: int = TIMEOUT_S) -> None:
        def attempt() -> object:
            self.check_processes()
            return condition()

        try:
            until(attempt, timeout_s)
        except TimeoutError as error:
            raise AssertionError(f"timed out after {timeout_s} s waiting for {event}") from error

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Sends a request that must succeed at the first attempt."""
        status, response = self.send(method, path, body)
        assert status < 300, f"{method} {path}: {status} {response[:500]!r}"
        return json.loads(response)

    def is_rejected(self, method: str, path: str, body: object, connection: HTTPSConnection | None = None) -> bool:
        """Returns true if the write is rejected for lack of memory. Any other error fails the test."""
        status, response = self.send(method, path, body, connection)
        assert status < 300 or REJECTION in response, f"{method} {path}: {status} {response[:500]!r}"
        return status >= 300

    def is_gone(self, path: str) -> bool:
        return self.send("GET", path)[0] == 404

    def create_until_rejected(self, path: str, body: object, count_max: int) -> int:
        """Returns the number of objects created."""
        with closing(self.connect()) as connection:
            for count in range(count_max):
                if self.is_rejected("POST", path, body, connection):
                    return count
        return count_max

    def fill(self) -> None:
        """Creates ConfigMaps until even an empty one, and then an ordinary update, are rejected."""
        created = 0

        def is_full() -> bool:
            nonlocal created
            for size in (LARGE_BYTES, LARGE_BYTES // 8, LARGE_BYTES // 64, 0):
                count_max = LIMIT_BYTES // max(size, 1024)
                count = self.create_until_rejected(f"{BULK}/configmaps", config_map(size), count_max)
                assert count < count_max, f"the member accepted {count} more ConfigMaps of {size} bytes"
                created += count
            # The value must change, or the API server skips the write.
            update = {"data": {"value": str(time.monotonic_ns())}}
            return self.is_rejected("PATCH", f"{DEFAULT}/configmaps/ordinary", update)

        # The member may release memory between two requests, so one rejection does not imply the next.
        self.wait_for("the rejection of an ordinary update", is_full)
        self.report(f"creates and updates are rejected after {created} more ConfigMaps")

    def remove_finalizer(self, path: str) -> None:
        self.wait_for(
            f"a deletionTimestamp on {path}", lambda: "deletionTimestamp" in self.call("GET", path)["metadata"]
        )
        self.call("PATCH", path, {"metadata": {"finalizers": None}})
        assert self.is_gone(path), f"{path} still exists without its finalizer"

    def wait_for_compaction(self) -> None:
        """Waits until the API server has compacted the current revision."""
        # Events have no watch cache, which would keep serving a revision that the member has compacted.
        path = f"{DEFAULT}/events?limit=1"
        revision = self.call("GET", path)["metadata"]["resourceVersion"]
        path += f"&resourceVersion={revision}&resourceVersionMatch=Exact"
        self.wait_for("a compaction", lambda: self.send("GET", path)[0] == 410, 12 * COMPACTION_INTERVAL_S)


def populate(cluster: Cluster) -> None:
    # The controllers must be running before memory is low. They are once they have deleted a namespace.
    cluster.call("POST", NAMESPACES, {"metadata": {"name": "probe"}})
    cluster.call("DELETE", f"{NAMESPACES}/probe")
    cluster.wait_for("the deletion of an empty namespace", lambda: cluster.is_gone(f"{NAMESPACES}/probe"))
    cluster.report("the controllers are running")

    cluster.call("POST", NAMESPACES, {"metadata": {"name": "bulk"}})
    cluster.call("POST", f"{DEFAULT}/configmaps", config_map(16, name="ordinary"))
    for namespace in (DEFAULT, BULK):
        for name in FINALIZED:
            cluster.call("POST", f"{namespace}/configmaps", config_map(16, name=name, finalizers=["example.com/hold"]))
    for _ in range(25):
        cluster.call("POST", f"{DEFAULT}/configmaps", config_map(LARGE_BYTES, labels={"batch": "old"}))
    cluster.fill()

    # Events have etcd leases, so up to 16 KiB each they may use memory that other writes may not.
    event = {"metadata": {"generateName": "event-"}, "involvedObject": {"namespace": "bulk"}, "message": "x" * 14000}
    count = cluster.create_until_rejected(f"{BULK}/events", event, EVENTS_MAX)
    cluster.report(f"{count} Events accepted, of at most {EVENTS_MAX}")


def delete(cluster: Cluster) -> None:
    """Refills the member before each kind of delete, so that none can use the memory that an earlier one released."""
    cluster.fill()
    batch = f"{DEFAULT}/configmaps?labelSelector=batch%3Dold"
    cluster.call("DELETE", batch)
    assert not cluster.call("GET", batch)["items"]
    cluster.report("collection deleted")
    cluster.wait_for_compaction()
    cluster.report("history compacted")

    cluster.fill()
    for name in FINALIZED:
        cluster.call("DELETE", f"{DEFAULT}/configmaps/{name}")
        cluster.remove_finalizer(f"{DEFAULT}/configmaps/{name}")
    cluster.report("objects with a finalizer deleted")

    cluster.fill()
    cluster.call("DELETE", BULK)
    for name in FINALIZED:
        cluster.remove_finalizer(f"{BULK}/configmaps/{name}")
    cluster.wait_for("the deletion of the full namespace", lambda: cluster.is_gone(BULK))
    cluster.report("namespace deleted")


def scenario(work: Path, cgroup: Path) -> None:
    run("ip", "link", "set", "lo", "up")
    cluster = Cluster(work, cgroup)
    populate(cluster)
    delete(cluster)

    # A full member accepts an occasional write too, so require 16 MiB without a rejection.
    path, body, count = f"{DEFAULT}/configmaps", config_map(LARGE_BYTES), (16 << 20) // LARGE_BYTES
    cluster.wait_for("creates to succeed", lambda: cluster.create_until_rejected(path, body, count) == count)
    cluster.report("creates succeed again")

    renewed = cluster.call("GET", CONTROLLER_LEASE)["spec"]["renewTime"]
    cluster.wait_for("a Lease renewal", lambda: cluster.call("GET", CONTROLLER_LEASE)["spec"]["renewTime"] != renewed)
    assert cluster.lease_holder() == cluster.holder
    cluster.report("the controller manager has kept its Lease")


@pytest.fixture
def cgroup() -> Iterator[Path]:
    """A memory cgroup without swap, below the test's own cgroup."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    if "memory" in own:
        parent, limit_file, swap_file = f"memory{own['memory']}", "memory.limit_in_bytes", "memory.swappiness"
    else:
        parent, limit_file, swap_file = own[""], "memory.max", "memory.swap.max"
    directory = Path(f"/sys/fs/cgroup/{parent}/quorate-test-{os.getpid()}")
    directory.mkdir()
    try:
        (directory / limit_file).write_text(str(LIMIT_BYTES))
        # The file is missing where the kernel does not account for swap.
        with suppress(FileNotFoundError, PermissionError):
            (directory / swap_file).write_text("0")
        yield directory
    finally:
        # The removal fails until the member has exited.
        until(lambda: directory.rmdir() is None)


def test_deletes_through_the_api_recover_a_full_member(tmp_path_factory: pytest.TempPathFactory, cgroup: Path) -> None:
    work = tmp_path_factory.mktemp("low-memory")
    print(run_isolated([__file__, work, cgroup], work / "scenario.log", KUBERNETES_BIN=str(KUBERNETES)))


if __name__ == "__main__":
    scenario(Path(sys.argv[1]), Path(sys.argv[2]))
