"""The ways in which an ensemble begins. Each returns servers that are ready for their first start."""

import enum
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from .lab import Lab
from .processes import CURRENT, run
from .servers import ORIGINAL, STRICT, EtcdMember, Server, ZooServer
from .sources import source


class Needs(enum.Enum):
    """The servers that must run for the ensemble to begin, according to docs/concepts/ensembles.md."""

    MAJORITY = enum.auto()
    MAJORITY_WITH_FIRST = enum.auto()
    ALL = enum.auto()


@dataclass(frozen=True)
class EntryPoint:
    # The last argument is the release that runs the commands.
    prepare: Callable[[Lab, int, Path], Sequence[Server]]
    needs: Needs = Needs.MAJORITY


def bootstrap(lab: Lab, size: int, _: Path = CURRENT) -> list[ZooServer]:
    return lab.ensemble(ZooServer, size)


def bootstrap_strict(lab: Lab, size: int, program: Path = CURRENT) -> list[ZooServer]:
    servers = lab.ensemble(ZooServer, size, STRICT)
    for server in servers:
        run(program, "bootstrap", server.target())
    return servers


def bootstrap_etcd(lab: Lab, size: int, _: Path = CURRENT) -> list[EtcdMember]:
    return lab.ensemble(EtcdMember, size)


def takeover_zookeeper(lab: Lab, size: int, _: Path = CURRENT) -> list[ZooServer]:
    servers = lab.ensemble(ZooServer, size, STRICT)
    source(lab, ZooServer, size, ORIGINAL).copy_to(lab, servers)
    return servers


def takeover_etcd(lab: Lab, size: int, _: Path = CURRENT) -> list[EtcdMember]:
    members = lab.ensemble(EtcdMember, size)
    source(lab, EtcdMember, size, ORIGINAL).copy_to(lab, members)
    return members


def restore_all(lab: Lab, size: int, program: Path = CURRENT) -> list[ZooServer]:
    servers, old = lab.ensemble(ZooServer, size), source(lab, ZooServer, 3, program)
    for server in servers:
        run(program, "snapshot", "restore", old.backup, server.target())
    lab.acknowledged |= old.early_keys
    return servers


def restore_all_etcd(lab: Lab, size: int, program: Path = CURRENT) -> list[EtcdMember]:
    members, old = lab.ensemble(EtcdMember, size), source(lab, EtcdMember, 3, program)
    for member in members:
        run(program, "snapshot", "restore", old.etcd_snapshot, member.target())
    lab.acknowledged |= old.early_keys
    return members


# In the remaining entry points, only server 1 has data.


def restore_one(lab: Lab, size: int, program: Path = CURRENT) -> list[ZooServer]:
    servers, old = lab.ensemble(ZooServer, size, STRICT), source(lab, ZooServer, 3, program)
    run(program, "snapshot", "restore", old.backup, servers[0].target())
    lab.acknowledged |= old.early_keys
    return servers


def recover(lab: Lab, size: int, program: Path = CURRENT) -> list[ZooServer]:
    servers = lab.ensemble(ZooServer, size, STRICT)
    source(lab, ZooServer, 3, program).copy_to(lab, servers[:1])
    run(program, "recover", servers[0].target(), "--yes")
    return servers


def grow(lab: Lab, size: int, program: Path = CURRENT) -> list[ZooServer]:
    servers = lab.ensemble(ZooServer, size, STRICT)
    source(lab, ZooServer, 1, program).copy_to(lab, servers[:1])
    return servers


ENTRY_POINTS = {
    "bootstrap": EntryPoint(bootstrap, Needs.ALL),
    "bootstrap-strict": EntryPoint(bootstrap_strict),
    "bootstrap-etcd": EntryPoint(bootstrap_etcd),
    "takeover-zookeeper": EntryPoint(takeover_zookeeper),
    "takeover-etcd": EntryPoint(takeover_etcd),
    "restore-all": EntryPoint(restore_all),
    "restore-all-etcd": EntryPoint(restore_all_etcd),
    "restore-one": EntryPoint(restore_one, Needs.ALL),
    "recover": EntryPoint(recover, Needs.MAJORITY_WITH_FIRST),
    "grow": EntryPoint(grow, Needs.MAJORITY_WITH_FIRST),
}
