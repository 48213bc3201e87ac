"""Kills a program after each change that it makes to a data directory, and checks what the next start finds."""

import itertools
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path

from .entry_points import ENTRY_POINTS
from .lab import Lab, kill, start
from .processes import CURRENT, RELEASED, Process, Step, files, note, require, run
from .scenarios import EXISTING, member_id
from .servers import ORIGINAL, EtcdMember, Server, ZooServer
from .sources import source

# The exit code for a data directory that cannot be used.
REFUSED = 3
# What a command creates before it has changed anything.
NO_DATA = {"myid", "lock", "unusable.tmp"}
# How long a mixed ensemble gets to found itself. It need not succeed, but whatever it acknowledges must last.
MIXED_S = 6

# Kills at the given step and checks the result. Returns the outcome, or None if there are fewer steps.
Trial = Callable[[Lab, int], str | None]


def sweep(lab: Lab, trial: Trial, first: int, stride: int) -> str:
    outcomes: list[str] = []
    for step in itertools.count(first, stride):
        note(f"==== step {step}")
        with Lab(lab.root / f"step-{step}", lab.sources) as own:
            outcome = trial(own, step)
        shutil.rmtree(own.root)
        if outcome is None:
            break
        outcomes.append(outcome)
    require(outcomes, f"the program finished before step {first}, so nothing was tested")
    return ", ".join(f"{outcomes.count(it)} {it}" for it in sorted(set(outcomes)))


def kill_command(lab: Lab, server: Server, words: Sequence[object], step: int) -> str | None:
    """Kills a command that writes a directory. If the server then refuses it, running the command again must help."""
    command = [CURRENT, *words]
    was_empty = files(server.data).keys() <= NO_DATA
    process = Process(command, lab.root / "command.log", Step(server.data, step))
    code = process.wait()
    if not process.was_killed:
        require(code == 0, f"the command exited with code {code}: {process.output()}")
        return None
    if was_empty and files(server.data).keys() <= NO_DATA:
        outcome = "unchanged"
    else:
        server.may_exit = True
        server.start()
        lab.until(f"{server} serves or exits", lambda: server.has_exited() or lab.read(server))
        if not server.has_exited():
            lab.serve([server])
            return "whole"
        code = server.process.exit_code()
        require(code == REFUSED, f"{server} exited with code {code}: {server.process.output()}")
        outcome = "refused"
    run(*command)
    server.start()
    server.may_exit = False
    lab.serve([server])
    return outcome


def standalone(lab: Lab) -> ZooServer:
    """Returns a server that would serve an empty tree from a directory that looks new."""
    server = lab.add(ZooServer, 1)
    server.listed = []
    return server


def restore(lab: Lab, step: int) -> str | None:
    old, server = source(lab, ZooServer, 3, CURRENT), standalone(lab)
    lab.acknowledged |= old.early_keys
    return kill_command(lab, server, ["snapshot", "restore", old.backup, server.target()], step)


def restore_etcd_snapshot(lab: Lab, step: int) -> str | None:
    old, member = source(lab, EtcdMember, 3, ORIGINAL), lab.add(EtcdMember, 1)
    lab.acknowledged |= old.early_keys
    return kill_command(lab, member, ["snapshot", "restore", old.etcd_snapshot, member.target()], step)


def import_tree(lab: Lab, step: int) -> str | None:
    old, server, tree = source(lab, ZooServer, 3, CURRENT), standalone(lab), lab.root / "tree.jsonl"
    run(CURRENT, "export", old.backup, "--format=jsonl", "--to", tree)
    lab.acknowledged |= old.early_keys
    return kill_command(lab, server, ["import", tree, server.target()], step)


def recover(lab: Lab, step: int) -> str | None:
    server = standalone(lab)
    source(lab, ZooServer, 3, CURRENT).copy_to(lab, [server])
    return kill_command(lab, server, ["recover", server.target(), "--yes"], step)


def start_and_kill(lab: Lab, servers: Sequence[Server], victim: Server, step: int) -> bool:
    """Starts the servers, and kills the victim at a step. Returns false if all vote before that step."""
    for server in servers:
        server.start(Step(server.data, step) if server is victim else None)
    lab.until(
        f"{victim} reaches step {step}, or all vote",
        lambda: victim.process.was_killed or all(it.votes() for it in servers),
    )
    was_reached = victim.process.was_killed
    victim.kill()
    return was_reached


def force_new_cluster(lab: Lab, step: int) -> str | None:
    """A service manager restarts the member with the same flags."""
    survivor = lab.ensemble(EtcdMember, 3, "--force-new-cluster")[0]
    source(lab, EtcdMember, 3, CURRENT).copy_to(lab, [survivor])
    if not start_and_kill(lab, [survivor], survivor, step):
        return None
    survivor.start()
    lab.converge([survivor])
    return "resumed"


def join_with_force_flag(lab: Lab, step: int) -> str | None:
    """The members share a template that still has the flag. It must not act on one that has joined with it."""
    first, new = members = lab.ensemble(EtcdMember, 2)
    first.listed, new.options = [first], ["--force-new-cluster", EXISTING]
    source(lab, EtcdMember, 1, CURRENT).copy_to(lab, [first])
    first.start()
    lab.until(
        f"{new} is added", lambda: member_id(first, new) or first.call("cluster/member/add", peerURLs=[new.peer_url])
    )
    if not start_and_kill(lab, [new], new, step):
        return None
    new.start()
    lab.converge(members)
    return "joined"


def third_of_growth(lab: Lab, step: int) -> str | None:
    """A new server is killed while it joins a single one. After the growth, it must stand in for that one."""
    first, second, third = lab.ensemble(ZooServer, 3)
    source(lab, ZooServer, 1, CURRENT).copy_to(lab, [first])
    first.start()
    lab.until(f"{first} leads", lambda: "a membership change is waiting" in first.process.output())
    if not start_and_kill(lab, [third], third, step):
        return None
    second.start()
    lab.converge([first, second])
    first.kill()
    third.start()
    lab.converge([second, third])
    return "voted"


def first_start(entry_point: str, size: int, victim: int) -> Trial:
    """A server is killed during its first start, and one restart must be enough. Only a majority runs until then."""

    def trial(lab: Lab, step: int) -> str | None:
        servers = ENTRY_POINTS[entry_point].prepare(lab, size, CURRENT)
        majority = servers[: size // 2 + 1]
        if not start_and_kill(lab, majority, servers[victim - 1], step):
            return None
        servers[victim - 1].start()
        lab.converge(majority)
        start(servers[len(majority) :])
        lab.converge(servers)
        return "resumed"

    return trial


def left_by_release(entry_point: str, size: int, victim: int, not_upgraded: Sequence[int]) -> Trial:
    """All servers of a release are killed when one reaches a step. Some are upgraded first, the others later."""

    def use(program: Path, servers: Sequence[Server]) -> None:
        for server in servers:
            server.program = program

    def trial(lab: Lab, step: int) -> str | None:
        servers = ENTRY_POINTS[entry_point].prepare(lab, size, RELEASED)
        use(RELEASED, servers)
        is_founded = not start_and_kill(lab, servers, servers[victim - 1], step)
        kill(servers)
        old = [it for it in servers if it.number in not_upgraded]
        use(CURRENT, [it for it in servers if it not in old])
        start(servers)
        outcome = "opened"
        if old:
            if is_founded:
                lab.converge(servers)
            with lab.writing(servers):
                has_served = lab.within(MIXED_S, lambda: len(lab.writers) == size)
            outcome = "served mixed" if has_served else "served after the upgrade"
            kill(old)
            use(CURRENT, old)
            start(old)
        lab.converge(servers)
        return None if is_founded else outcome

    return trial
