"""Hosts in network namespaces, joined by a router that delays, limits, drops and damages packets.

The router is a process that copies packets between TUN devices, so it needs no netem. The caller must be in a network
namespace of its own, where it is host 0.
"""

import fcntl
import heapq
import multiprocessing
import os
import random
import select
import struct
import subprocess
import time
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, replace
from multiprocessing.connection import Connection
from pathlib import Path

# From linux/if_tun.h.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
TCP = 6
# A link with limited bandwidth drops the packets that would be queued for longer.
QUEUE_S = 0.2

Way = tuple[int, int]


@dataclass(frozen=True)
class Link:
    """One direction between two hosts."""

    delay_s: float = 0
    packet_bytes_max: int = 65_535
    bytes_per_s: float = float("inf")
    # The probability that two 16-bit words of a packet are exchanged, which TCP's checksum does not detect.
    damage: float = 0


def address(host: int) -> str:
    return f"10.99.0.{host + 1}"


def _exchange_words(packet: bytearray) -> bool:
    """Returns true if the packet is a TCP segment whose payload has changed."""
    tcp = (packet[0] & 15) * 4
    if packet[9] != TCP:
        return False
    payload = tcp + (packet[tcp + 12] >> 4) * 4
    if len(packet) - payload < 4:
        return False
    at = random.randrange(payload, len(packet) - 3)
    before = packet[at : at + 4]
    packet[at : at + 4] = before[2:] + before[:2]
    return packet[at : at + 4] != before


def _route(devices: list[int], control: Connection) -> None:
    links: dict[Way, Link] = defaultdict(Link)
    busy_until: dict[Way, float] = defaultdict(float)
    counts: Counter[str | int] = Counter()
    queue: list[tuple[float, int, int, bytearray]] = []
    while True:
        while queue and queue[0][0] <= time.monotonic():
            _, _, target, packet = heapq.heappop(queue)
            os.write(devices[target], packet)
        wait = max(0, queue[0][0] - time.monotonic()) if queue else None
        for ready in select.select([*devices, control], [], [], wait)[0]:
            if ready is control:
                ways, changes = control.recv()
                links.update({way: replace(links[way], **changes) for way in ways})
                control.send(counts)
                continue
            packet = bytearray(os.read(ready, 65_535))
            if packet[0] >> 4 != 4 or not 0 < packet[19] <= len(devices):
                continue
            source, target = way = devices.index(ready), packet[19] - 1
            link, now = links[way], time.monotonic()
            if len(packet) > link.packet_bytes_max or busy_until[way] > now + QUEUE_S:
                continue
            busy_until[way] = max(now, busy_until[way]) + len(packet) / link.bytes_per_s
            counts["damaged"] += random.random() < link.damage and _exchange_words(packet)
            counts["packets"] += 1
            counts[target] += len(packet) if source else 0
            heapq.heappush(queue, (busy_until[way] + link.delay_s, counts["packets"], target, packet))


class Wires:
    def __init__(self, hosts: int) -> None:
        self._holders = [subprocess.Popen(["unshare", "--net", "sleep", "inf"]) for _ in range(hosts)]
        own = os.readlink("/proc/self/ns/net")
        while any(os.readlink(f"/proc/{it.pid}/ns/net") == own for it in self._holders):
            time.sleep(0.01)
        devices = [self._plug(host) for host in range(hosts + 1)]
        self._control, control = multiprocessing.Pipe()
        self._router = multiprocessing.get_context("fork").Process(target=_route, args=(devices, control), daemon=True)
        self._router.start()
        for device in devices:
            os.close(device)

    def _plug(self, host: int) -> int:
        name = f"wire{host}"
        device = os.open(Path("/dev/net/tun"), os.O_RDWR)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
        if host:
            subprocess.run(["ip", "link", "set", name, "netns", str(self._holders[host - 1].pid)], check=True)
        steps = [f"address add {address(host)}/24 dev {name}", f"link set {name} txqueuelen 10000 up", "link set lo up"]
        subprocess.run([*self.on(host), "ip", "-batch", "-"], input="\n".join(steps), text=True, check=True)
        return device

    def on(self, host: int) -> list[str]:
        """Returns the prefix that runs a command on a host."""
        return ["nsenter", f"--net=/proc/{self._holders[host - 1].pid}/ns/net"] if host else []

    def change(self, pairs: Iterable[Way], **changes: float) -> Counter[str | int]:
        """Changes fields of `Link` in both directions. Returns the router's counters."""
        self._control.send(([way for a, b in pairs for way in [(a, b), (b, a)]], changes))
        return self._control.recv()

    def damaged_packets(self) -> int:
        return self.change([])["damaged"]

    def bytes_from_peers(self, host: int) -> int:
        return self.change([])[host]

    def close(self) -> None:
        self._router.kill()
        self._router.join()
        for holder in self._holders:
            holder.kill()
            holder.wait()
