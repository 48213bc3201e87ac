"""Opens the data directories that each release has left behind, with the current server. make_samples.py writes them.

A sample is tests/fixtures/releases/COMMIT/NAME.tar.xz. It has a directory for each server, and `sample.json` with the
servers' configuration and the acknowledged writes. The data name their peers' fixed ports, which are free because every
case has its own network namespace.
"""

import json
import re
import uuid
from collections.abc import Sequence
from pathlib import Path

from tests.support.product import ROOT

from . import clients
from .clients import HOST
from .lab import Lab, start
from .processes import require, run
from .servers import EtcdMember, Server, ZooServer

RELEASES = ROOT / "tests/fixtures/releases"
MANIFEST = "sample.json"
# These releases have no etcd API.
BEFORE_ETCD = {"a3b6c78", "c3bb978"}
# These cannot migrate etcd's data directories.
BEFORE_ETCD_MIGRATION = BEFORE_ETCD | {"24363aa"}


class DualServer(ZooServer):
    """`quorate serve` with an etcd port. Its keys include those of etcd, which begin with `etcd-`."""

    @property
    def etcd_port(self) -> int:
        return 2400 + self.number

    def command(self) -> list[object]:
        return [*super().command(), f"--etcd-address={HOST}", f"--etcd-port={self.etcd_port}"]

    def try_etcd_write(self, lab: Lab) -> bool:
        key = f"etcd-{self}-{uuid.uuid4().hex[:12]}"
        if clients.etcd_put(self.etcd_port, key) is None:
            return False
        lab.acknowledge(key)
        return True

    def keys(self) -> set[str] | None:
        znodes, keys = super().keys(), clients.etcd_keys(self.etcd_port)
        return None if znodes is None or keys is None else znodes | keys


KINDS: dict[str, type[Server]] = {it.__name__: it for it in (ZooServer, DualServer, EtcdMember)}


def sample_names(release: str) -> list[str]:
    """Returns the samples that a release must have, so that a missing one fails its case."""
    names = ["ensemble", "bootstrap", "takeover-zookeeper"]
    return names if release in BEFORE_ETCD_MIGRATION else [*names, "takeover-etcd"]


def sample_path(release: str, name: str) -> Path:
    return RELEASES / release / f"{name}.tar.xz"


def store(lab: Lab, voters: Sequence[Server], sample: Path) -> None:
    """Archives the directories of the stopped voters."""
    manifest = {
        "servers": [
            {
                "number": it.number,
                "kind": type(it).__name__,
                "listed": [peer.number for peer in it.listed],
                "options": it.options,
            }
            for it in lab.servers
        ],
        "voters": [it.number for it in voters],
        "acknowledged": sorted(lab.acknowledged),
    }
    (lab.root / MANIFEST).write_text(json.dumps(manifest, indent=1))
    # The admin key belongs to one process, and the reserve is a megabyte of incompressible filler.
    excluded = [f"--exclude={it}" for it in ("s?/log", "s?/zoo.cfg", "admin-access", "snapshot-reserve.snap.tmp")]
    # The POSIX format keeps the exact modification times, which a server compares after a migration.
    flags = ["--create", "--xz", "--sparse", "--format=posix", "--sort=name", "--numeric-owner", *excluded]
    run("tar", *flags, "--file", sample, "--directory", lab.root, MANIFEST, *(it.name for it in voters))


def load(lab: Lab, sample: Path) -> list[Server]:
    """Returns the voters of a sample, which are not running yet. The lab then expects the sample's writes."""
    manifest = json.loads(run("tar", "--extract", "--to-stdout", "--file", sample, MANIFEST))
    servers = {it["number"]: lab.add(KINDS[it["kind"]], it["number"]) for it in manifest["servers"]}
    for it in manifest["servers"]:
        server = servers[it["number"]]
        server.listed, server.options = [servers[number] for number in it["listed"]], it["options"]
    run("tar", "--extract", "--file", sample, "--directory", lab.root)
    lab.acknowledged |= set(manifest["acknowledged"])
    return [servers[number] for number in manifest["voters"]]


def peer_ports(server: Server) -> list[int] | None:
    """Returns the peer ports of the voters, as a server reports them, or None if it does not respond."""
    if isinstance(server, EtcdMember):
        response = server.call("cluster/member/list")
        urls = [it["peerURLs"][0] for it in (response or {}).get("members", []) if not it.get("isLearner")]
        return sorted(int(it.rpartition(":")[2]) for it in urls) or None
    config = clients.zookeeper_get(server.client_port, "/zookeeper/config") or b""
    return sorted(map(int, re.findall(rb"^server\.\d+=[^:]+:(\d+):\d+:participant", config, re.MULTILINE))) or None


def open_sample(lab: Lab, sample: Path) -> str:
    voters = load(lab, sample)
    stored = len(lab.acknowledged)
    start(voters)
    lab.converge(voters)
    for server in voters:
        ports = lab.until(f"{server} reports the members", lambda server=server: peer_ports(server))
        require(ports == [it.peer_port for it in voters], f"{server} reports voters at {ports}, instead of {voters}")
        if isinstance(server, DualServer):
            lab.until(f"{server} acknowledges an etcd write", lambda server=server: server.try_etcd_write(lab))
    # These two are a quorum only if the last server's vote counts, and a removed server's does not.
    voters[0].kill()
    lab.serve(voters[1:])
    return f"{stored} stored writes"
