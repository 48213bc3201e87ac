"""The situations that `run.py` measures. Each gets an ensemble that has not started, and returns its figures."""

import math
import os
import statistics
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from clients import ETCD_PORT, FAILURES, EtcdClient
from ensemble import Ensemble, SessionHolder, Writer, wait_until
from wires import address

LIMIT_S = 60

# Figures by their descriptions.
Figures = dict[str, float]


def warm(writers: list[Writer]) -> list[Writer]:
    wait_until(lambda: all(len(it.times) >= 3 for it in writers), LIMIT_S)
    return writers


def steady_writers(
    ensemble: Ensemble, servers: list[int], value_bytes: int = 100, interval_s: float = 0.1
) -> list[Writer]:
    """Returns writers that each begin a write at every interval."""
    writers = warm([Writer(ensemble, it, value_bytes, pause_s=interval_s, overlaps=True) for it in servers])
    if not all(it.times for it in writers):
        raise RuntimeError("a server accepts no write before the fault")
    return writers


def fill_log(ensemble: Ensemble, server: int) -> None:
    """A new leader may take longer to compare long logs."""
    client = ensemble.client(server)
    for number in range(1_000):
        client.create(f"old{number}", b"")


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


def leader_killed(ensemble: Ensemble) -> Figures:
    leader, *followers = ensemble.begin()
    fill_log(ensemble, leader)
    pause = pause_after(partial(ensemble.kill, leader), steady_writers(ensemble, followers, interval_s=0.01))
    return {"The leader's process is killed: pause in ms": pause * 1000}


def leader_silent(ensemble: Ensemble) -> Figures:
    """As after a power loss, the leader neither responds nor closes its connections."""
    leader, *followers = ensemble.begin()
    fill_log(ensemble, leader)
    cut = partial(ensemble.wires.change, ensemble.links(leader), packet_bytes_max=0)
    return {"The leader falls silent: pause in s": pause_after(cut, steady_writers(ensemble, followers))}


def slow_disks_failover(ensemble: Ensemble) -> Figures:
    leader, *followers = ensemble.begin()
    ensemble.delay_syncs(ensemble.ids, 0.2)
    pause = pause_after(partial(ensemble.kill, leader), steady_writers(ensemble, followers))
    return {"All syncs take 200 ms and the leader is killed: pause in s": pause}


def very_slow_disks(ensemble: Ensemble) -> Figures:
    leader, *followers = ensemble.begin()
    writers = steady_writers(ensemble, followers)
    # The leader is last, because it would rightly hand over while it is the only slow server.
    ensemble.delay_syncs([*followers, leader], 1.2)
    since = time.monotonic()
    # A status request that times out does not count.
    has_lost_leader = wait_until(lambda: not ensemble.leads(leader), 15)
    time.sleep(max(0, since + 15 - time.monotonic()))
    return {
        "All syncs take 1.2 s: longest pause in s": longest_gap(writers, since, time.monotonic()),
        "All syncs take 1.2 s: leader lost (1) or not (0)": int(has_lost_leader),
    }


def region_lost(round_trip_ms: int, ensemble: Ensemble) -> Figures:
    fill_log(ensemble, ensemble.begin()[0])
    ensemble.wires.change(ensemble.links(), delay_s=round_trip_ms / 2000)
    # A sudden distance may cause an election.
    time.sleep(8)
    leader, *followers = ensemble.roles()
    cut = partial(ensemble.wires.change, ensemble.links(leader), packet_bytes_max=0)
    pause = pause_after(cut, steady_writers(ensemble, followers))
    return {f"The leader's region is lost, {round_trip_ms} ms round trips: pause in s": pause}


def large_packets_lost(ensemble: Ensemble) -> Figures:
    leader, *_ = ensemble.begin()
    limit = partial(ensemble.wires.change, ensemble.links(leader), packet_bytes_max=1_000)
    pause = pause_after(limit, steady_writers(ensemble, ensemble.ids, 4_000))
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
        "Damaged packets: number (the scene ends early if a server exits)": ensemble.wires.damaged_packets(),
        "Damaged packets: acknowledged writes": sum(len(it.acknowledged) for it in writers),
        "Damaged packets: servers that exit or stop serving": len(unusable),
        "Damaged packets: wrong values on the other servers": len(wrong),
    }


def distant_observer(ensemble: Ensemble) -> Figures:
    ensemble.ids.append(4)
    ensemble.observers.append(4)
    ensemble.use_tls()
    ensemble.wires.change(ensemble.links(4), delay_s=0.2)
    ensemble.begin()
    (writer,) = warm([Writer(ensemble, 4)])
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


def hold_leases(ensemble: Ensemble, leader: int, count: int, ttl_s: int) -> Callable[[], int]:
    """Starts clients that know all servers and renew a lease each. Returns a function that counts the lost leases."""
    if ensemble.system == "zookeeper":
        holders = []
        for number in range(count):
            holders.append(SessionHolder(ensemble, ensemble.ids[number % len(ensemble.ids)], ttl_s))
            time.sleep(0.2)
        return lambda: sum(it.has_expired for it in holders)

    def lost() -> int:
        return count - len(EtcdClient(address(leader), 10).call("lease/leases").get("leases", []))

    wait_until(lost, LIMIT_S)
    endpoints = ",".join(f"{address(it)}:{ETCD_PORT}" for it in ensemble.ids)
    for _ in range(count):
        lease = int(EtcdClient(address(leader), 10).call("lease/grant", TTL=ttl_s)["ID"])
        etcdctl = ensemble.programs.etcd_tools / "etcdctl"
        ensemble.spawn(etcdctl, f"--endpoints={endpoints}", "lease", "keep-alive", f"{lease:x}")
        time.sleep(0.2)
    return lost


def cut_follower(from_all_peers: bool, ensemble: Ensemble) -> Figures:
    leader, follower, _ = ensemble.begin()
    lost = hold_leases(ensemble, leader, 18, 5)
    time.sleep(6)
    if lost():
        raise RuntimeError("leases were lost before the fault")
    ensemble.wires.change(ensemble.links(follower) if from_all_peers else [(leader, follower)], packet_bytes_max=0)
    time.sleep(16)
    fault = "A follower is partitioned from its peers" if from_all_peers else "One link of the leader is cut"
    return {f"{fault}: leases or sessions of 5 s lost, of 18": lost()}


def hung_disk(ensemble: Ensemble) -> Figures:
    _, follower, _ = ensemble.begin()
    (writer,) = warm([Writer(ensemble, follower)])
    ensemble.delay_syncs([follower], 600)
    time.sleep(15)
    writer.is_stopped = True
    writer.join()
    return {"A follower's disk hangs: longest wait of its client in s": writer.longest_wait_s}


@dataclass(frozen=True)
class Layout:
    """A layout from docs/guides/regions.md. The first zone is preferred, and the client is in the second."""

    name: str
    zones: list[str]
    priorities: list[int]
    round_trips_ms: dict[tuple[str, str], int]


THREE_REGIONS = Layout(
    "Three regions",
    ["east", "central", "west"],
    [2, 1, 0],
    {("east", "central"): 20, ("east", "west"): 140, ("central", "west"): 120},
)
TIE_BREAKER = Layout(
    "Two regions and a tie-breaker",
    ["east", "east", "west", "west", "tie"],
    [2, 2, 1, 1, 0],
    {("east", "west"): 70, ("east", "tie"): 30, ("west", "tie"): 90},
)


def preferred_zone_lost(layout: Layout, ensemble: Ensemble) -> Figures:
    if ensemble.system != "quorate":
        return {}
    zones = dict(enumerate(layout.zones, 1))
    ensemble.ids = list(zones)
    for key, values in [("zone", layout.zones), ("leaderPriority", layout.priorities)]:
        ensemble.settings.append(f"quorate.{key}=" + ",".join(f"{it}:{value}" for it, value in enumerate(values, 1)))
    for pair, round_trip_ms in layout.round_trips_ms.items():
        links = [(a, b) for a, b in ensemble.links() if (zones[a], zones[b]) == pair]
        ensemble.wires.change(links, delay_s=round_trip_ms / 2000)
    preferred = [it for it in zones if zones[it] == zones[1]]
    border = [(a, b) for a, b in ensemble.links() if (a in preferred) != (b in preferred)]

    def seconds_until_preferred_leads() -> float:
        since = time.monotonic()
        leads = wait_until(lambda: any(ensemble.leads(it) for it in preferred), LIMIT_S)
        return time.monotonic() - since if leads else math.inf

    ensemble.begin()
    if seconds_until_preferred_leads() == math.inf:
        raise RuntimeError("the preferred zone does not lead before the fault")
    (writer,) = writers = warm([Writer(ensemble, len(preferred) + 1)])
    pause = pause_after(partial(ensemble.wires.change, border, packet_bytes_max=0), writers)
    time.sleep(5)
    ensemble.wires.change(border, packet_bytes_max=65_535)
    healed = time.monotonic()
    returns_after = seconds_until_preferred_leads()
    time.sleep(3)
    return {
        f"{layout.name}, `east` is lost: pause in s": pause,
        f"{layout.name}, `east` is back: leads again after s": returns_after,
        f"{layout.name}, `east` is back: pause in s": longest_gap(writers, healed, time.monotonic()),
        f"{layout.name}: failed writes": writer.failures,
    }


def all_scenes(damaged_packet_count: int) -> dict[str, Callable[[Ensemble], Figures]]:
    return {
        "leader-killed": leader_killed,
        "leader-silent": leader_silent,
        "disks-failover": slow_disks_failover,
        "disks-slow": very_slow_disks,
        "region-155": partial(region_lost, 155),
        "region-400": partial(region_lost, 400),
        "large-packets": large_packets_lost,
        "damage": partial(damaged_packets, damaged_packet_count),
        "observer": distant_observer,
        "thin-link": thin_link,
        "cut-link": partial(cut_follower, False),
        "cut-follower": partial(cut_follower, True),
        "hung-disk": hung_disk,
        "layout-regions": partial(preferred_zone_lost, THREE_REGIONS),
        "layout-tie-breaker": partial(preferred_zone_lost, TIE_BREAKER),
    }
