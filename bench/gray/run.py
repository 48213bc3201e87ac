#!/usr/bin/env python3
"""Measures Quorate, etcd and ZooKeeper with slow disks and with slow or faulty links, and prints a Markdown table.

Each cell is a median with its range. `inf` means that the system did not recover within a minute. Everything runs in
network namespaces without a route to the outside. Needs root, iproute2, strace, OpenSSL, Java and /dev/net/tun.
"""

import argparse
import math
import os
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from clients import ETCD_PORT, FAILURES, EtcdClient
from ensemble import Ensemble, Programs, Writer, wait_until
from wires import address

SYSTEMS = ["quorate", "etcd", "zookeeper"]
LIMIT_S = 60
IN_NAMESPACE = "QUORATE_GRAY_NAMESPACE"

# Figures by their descriptions.
Figures = dict[str, float]


def warm_writers(ensemble: Ensemble, servers: list[int], value_bytes: int = 100) -> list[Writer]:
    writers = [Writer(ensemble, it, value_bytes) for it in servers]
    wait_until(lambda: all(len(it.times) >= 3 for it in writers), LIMIT_S)
    return writers


def longest_gap(writers: list[Writer], since: float, until: float) -> float:
    times = sorted(done for it in writers for _, done in it.times if since < done < until)
    return max(b - a for a, b in zip([since, *times], [*times, until], strict=True))


def pause_after(fault: Callable[[], object], writers: list[Writer]) -> float:
    """Returns the longest time without an acknowledged write, until three writes sent after the fault are done."""
    since = time.monotonic()
    fault()
    injected = time.monotonic()
    if not wait_until(lambda: sum(sent > injected for it in writers for sent, _ in it.times) >= 3, LIMIT_S):
        return math.inf
    return longest_gap(writers, since, time.monotonic())


def slow_disks_failover(ensemble: Ensemble) -> Figures:
    leader, *followers = ensemble.begin()
    ensemble.delay_syncs(ensemble.ids, 0.2)
    pause = pause_after(partial(ensemble.kill, leader), warm_writers(ensemble, followers))
    return {"All syncs take 200 ms and the leader is killed: pause in s": pause}


def very_slow_disks(ensemble: Ensemble) -> Figures:
    leader, *followers = ensemble.begin()
    writers = warm_writers(ensemble, followers)
    ensemble.delay_syncs(ensemble.ids, 1.2)
    since, keeps_leader = time.monotonic(), True
    while keeps_leader and time.monotonic() < since + 15:
        keeps_leader = wait_until(partial(ensemble.leads, leader), 0.1)
        time.sleep(0.2)
    time.sleep(max(0, since + 15 - time.monotonic()))
    return {
        "All syncs take 1.2 s: longest pause in s": longest_gap(writers, since, time.monotonic()),
        "All syncs take 1.2 s: leader lost (1) or not (0)": not keeps_leader,
    }


def region_lost(round_trip_ms: int, ensemble: Ensemble) -> Figures:
    ensemble.begin()
    ensemble.wires.change(ensemble.links(), delay_s=round_trip_ms / 2000)
    # A sudden distance may cause an election.
    time.sleep(8)
    leader, *followers = ensemble.roles()
    cut = partial(ensemble.wires.change, ensemble.links(leader), packet_bytes_max=0)
    pause = pause_after(cut, warm_writers(ensemble, followers))
    return {f"The leader's region is lost, {round_trip_ms} ms round trips: pause in s": pause}


def large_packets_lost(ensemble: Ensemble) -> Figures:
    leader, *_ = ensemble.begin()
    limit = partial(ensemble.wires.change, ensemble.links(leader), packet_bytes_max=1_000)
    pause = pause_after(limit, warm_writers(ensemble, ensemble.ids, 4_000))
    return {"The leader's links drop large packets: pause in s": pause}


def damaged_packets(count: int, ensemble: Ensemble) -> Figures:
    def exited() -> list[int]:
        return [server for server, process in ensemble.servers.items() if process.poll() is not None]

    ensemble.begin()
    writers = [Writer(ensemble, it, 4_000, pause_s=0) for it in ensemble.ids * 4]
    ensemble.wires.change(ensemble.links(), damage=0.05)
    limit_s = max(LIMIT_S, count / 10) if ensemble.system == "quorate" else LIMIT_S
    wait_until(lambda: ensemble.wires.damaged_packets() >= count or exited(), limit_s)
    ensemble.wires.change(ensemble.links(), damage=0)
    for writer in writers:
        writer.is_stopped = True
    for writer in writers:
        writer.join()
    wrong, unusable = set(), set(exited())
    for server in set(ensemble.ids) - unusable:
        try:
            wait_until(lambda it=server: ensemble.client(it).sync() is None, 0 if len(unusable) > 1 else LIMIT_S)
            client = ensemble.client(server)
            client.sync()
            wrong |= {key for it in writers for key, value in it.acknowledged.items() if client.read(key) != value}
        except FAILURES:
            unusable.add(server)
    return {
        "Damaged packets: number, until a server exits": ensemble.wires.damaged_packets(),
        "Damaged packets: servers that exit or stop serving": len(unusable),
        "Damaged packets: wrong values on the other servers": len(wrong),
    }


def distant_observer(ensemble: Ensemble) -> Figures:
    ensemble.ids.append(4)
    ensemble.use_tls()
    ensemble.wires.change(ensemble.links(4), delay_s=0.2)
    ensemble.begin()
    (writer,) = warm_writers(ensemble, [4])
    latency = statistics.median(done - sent for sent, done in writer.times) if writer.times else math.inf
    return {"An observer 400 ms away, with TLS: write latency in s": latency}


def thin_link(ensemble: Ensemble) -> Figures:
    count, value_bytes = 200, 50_000
    leader, behind, _ = ensemble.begin()
    ensemble.kill(behind)
    client = ensemble.client(leader)
    for number in range(count):
        client.create(f"bulk{number}", os.urandom(value_bytes))
    ensemble.wires.change(ensemble.links(behind), delay_s=0.05, bytes_per_s=1e6)
    Writer(ensemble, leader)
    before, since = ensemble.wires.bytes_from_peers(behind), time.monotonic()
    ensemble.start(behind)
    has_caught_up = wait_until(lambda: ensemble.client(behind, 2).read(f"bulk{count - 1}"), LIMIT_S)
    sent = ensemble.wires.bytes_from_peers(behind) - before
    return {
        "A follower is 10 MB behind on 8 Mbit/s: time in s": time.monotonic() - since if has_caught_up else math.inf,
        "A follower is 10 MB behind on 8 Mbit/s: MB sent": sent / 1e6,
    }


def cut_link(ensemble: Ensemble) -> Figures:
    if ensemble.system == "zookeeper":
        return {}
    leader, follower, _ = ensemble.begin()
    client, leases = EtcdClient(address(leader), 10), []
    wait_until(lambda: client.call("lease/leases"), LIMIT_S)
    endpoints = ",".join(f"{address(it)}:{ETCD_PORT}" for it in ensemble.ids)
    for _ in range(18):
        leases.append(int(client.call("lease/grant", TTL=5)["ID"]))
        etcdctl = ensemble.programs.etcd_tools / "etcdctl"
        ensemble.spawn(etcdctl, f"--endpoints={endpoints}", "lease", "keep-alive", f"{leases[-1]:x}")
        time.sleep(0.2)
    time.sleep(3)
    ensemble.wires.change([(leader, follower)], packet_bytes_max=0)
    time.sleep(16)
    alive = EtcdClient(address(leader), 10).call("lease/leases").get("leases", [])
    return {"One link of the leader is cut: leases of 5 s lost, of 18": len(leases) - len(alive)}


def hung_disk(ensemble: Ensemble) -> Figures:
    _, follower, _ = ensemble.begin()
    (writer,) = warm_writers(ensemble, [follower])
    ensemble.delay_syncs([follower], 600)
    time.sleep(15)
    writer.is_stopped = True
    writer.join()
    return {"A follower's disk hangs: longest wait of its client in s": writer.longest_wait_s}


def summary(values: list[float]) -> str:
    def number(value: float) -> str:
        return f"{value:.1f}" if isinstance(value, float) else f"{value:,}"

    if not values:
        return ""
    low, middle, high = (number(it) for it in [min(values), statistics.median_low(values), max(values)])
    return middle if low == high else f"{middle} ({low} to {high})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scenes", nargs="*", help="run only the scenes with these prefixes")
    parser.add_argument("--quorate", type=Path, default=Path("target/dist/quorate"))
    parser.add_argument("--etcd-tools", type=Path, required=True, help="the directory of etcd and etcdctl")
    parser.add_argument("--zookeeper-classpath", default="/usr/share/java/zookeeper.jar")
    parser.add_argument("--system", action="append", choices=SYSTEMS, help="run only this system; repeatable")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--damaged-packets", type=int, default=10_000)
    given = parser.parse_args()
    scenes: dict[str, Callable[[Ensemble], Figures]] = {
        "disks-failover": slow_disks_failover,
        "disks-slow": very_slow_disks,
        "region-155": partial(region_lost, 155),
        "region-400": partial(region_lost, 400),
        "large-packets": large_packets_lost,
        "damage": partial(damaged_packets, given.damaged_packets),
        "observer": distant_observer,
        "thin-link": thin_link,
        "cut-link": cut_link,
        "hung-disk": hung_disk,
    }
    chosen = [scene for name, scene in scenes.items() if name.startswith(tuple(given.scenes or [""]))]
    if not chosen:
        parser.error(f"no such scene; the scenes are {', '.join(scenes)}")
    if IN_NAMESPACE not in os.environ:
        os.execvpe("unshare", ["unshare", "--net", sys.executable, *sys.argv], {**os.environ, IN_NAMESPACE: "1"})

    programs = Programs(given.quorate.resolve(), given.etcd_tools.resolve(), given.zookeeper_classpath)
    systems = given.system or SYSTEMS
    rows: dict[str, dict[str, list[float]]] = {}
    for scene in chosen:
        for system in systems * given.rounds:
            # A run that fails leaves its logs here.
            directory = Path(tempfile.mkdtemp(prefix="quorate-gray-"))
            ensemble = Ensemble(system, programs, directory)
            try:
                figures = scene(ensemble)
            finally:
                ensemble.close()
            shutil.rmtree(directory)
            print(system, figures, file=sys.stderr, flush=True)
            for row, value in figures.items():
                rows.setdefault(row, {}).setdefault(system, []).append(value)
    print(f"| Situation | {' | '.join(systems)} |\n|{' --- |' * (len(systems) + 1)}")
    for row, values in rows.items():
        print(f"| {row} | {' | '.join(summary(values.get(it, [])) for it in systems)} |")


if __name__ == "__main__":
    main()
