"""Detects that release 0.2.0 has bootstrapped two ensembles, and repairs that as documented for operators."""

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import cache

from .lab import Lab, kill, start
from .processes import CURRENT, RELEASED, note, require, run
from .servers import Server

# How long upgraded servers get to resolve the conflict without help.
UNAIDED_S = 15

JOINING = re.compile(r"joining the ensemble as soon as .* ensemble=([0-9a-f]+)")
YIELDING = re.compile(r": (yielding to that ensemble|restarting to join it)")
# A server's role changes at these messages. `quorate serve` logs text, and `quorate etcd` logs JSON.
LEADER = re.compile(r"there is a leader\W+leader\W+(\d+)|there is no leader|yielding to that ensemble")
# The log messages that the guide lists.
NO_QUORUM = re.compile(r"server (\d+) has data of ensemble [^;\n]*not yet reached a quorum.*; start the missing")
NOT_MEMBERS = "most servers in this server's server.N lines are not members of the ensemble"
NEVER_MERGED = "data of two ensembles is never merged"


def ensemble_ids(servers: Iterable[Server], pattern: str = "identity") -> set[int]:
    """Returns the ensemble IDs in the identity files that match a pattern. A running server may move those files."""
    ids = set()
    for server in servers:
        with suppress(FileNotFoundError):
            for file in server.data.glob(pattern):
                content = file.read_bytes()
                if len(content) >= 24:
                    ids.add(int.from_bytes(content[16:24], "little"))
    return ids


def all_ensemble_ids(servers: Sequence[Server]) -> set[int]:
    return ensemble_ids(servers) | ensemble_ids(servers, "set-aside-*/identity")


@cache
def is_release_affected() -> bool:
    """Returns false for releases after 0.2.0. If one of those bootstraps two ensembles, no repair may hide that."""
    return run(RELEASED, "--version").startswith("quorate 0.2.")


class Founders:
    """Records the ensembles that the release bootstraps. Create it before the servers first start."""

    def __init__(self, servers: Sequence[Server]) -> None:
        self._servers = servers
        self._inherited = all_ensemble_ids(servers)
        self._founded: dict[Server, set[int]] = {it: set() for it in servers}

    def have_conflict(self) -> bool:
        """Returns true if release 0.2.0 has bootstrapped two ensembles, and they have not become one.

        Only servers that are not upgraded yet add evidence of a bootstrap, so call this before each upgrade.
        """
        if not is_release_affected():
            return False
        abandoned: set[int] = set()
        for server, founded in self._founded.items():
            # A server logs that it joins before it writes its identity, so the log is read last.
            ids = all_ensemble_ids([server])
            log = server.log.read_text(errors="replace")
            if server.program == RELEASED:
                founded |= ids - self._inherited - {int(it, 16) for it in JOINING.findall(log)}
            if YIELDING.search(log):
                abandoned |= founded
        every = set().union(*self._founded.values())
        remaining = ensemble_ids(self._servers) & every
        return len(every) > 1 and (len(remaining) > 1 or bool(remaining & abandoned))


def leads(server: Server) -> bool:
    return LEADER.findall(server.process.output())[-1:] == [str(server.number)]


def repair(lab: Lab, servers: Sequence[Server]) -> str:
    """Applies the repair that the logs of the running, upgraded servers call for, if any. Returns the outcome."""

    def serving() -> list[Server]:
        return [it for it in servers if lab.read(it) is not None]

    def logs() -> str:
        return "".join(it.process.output() for it in servers)

    def stranded() -> Server | None:
        if match := NO_QUORUM.search(logs()):
            return next(it for it in servers if it.number == int(match[1]))
        # No peer names the stranded server if each of them waits to join an ensemble.
        return next((it for it in servers if NOT_MEMBERS in it.process.output() and it.has("snapshot-*.snap")), None)

    note("the release has left two ensembles")
    if lab.within(UNAIDED_S, lambda: len(serving()) == len(servers)):
        return "opened with two ensembles"
    state = lab.until(
        "an ensemble has a leader, or a log names the server to recover",
        lambda: serving() or [it for it in servers if leads(it)][:1] or stranded(),
    )
    if isinstance(state, Server):
        survivor = state
        emptied = [it for it in servers if it is not survivor]
        kill(servers)
        run(CURRENT, "recover", survivor.target(), "--yes")
        survivor.start()
        lab.until(f"{survivor} accepts its peers", survivor.responds)
        outcome = "recovered from two ensembles"
    else:
        kept = ensemble_ids(state)
        require(len(kept) == 1, f"{state} serve different ensembles")
        emptied = [it for it in servers if ensemble_ids([it]) - kept]
        if not emptied:
            return "opened with two ensembles"
        lab.until("a log reports the conflict", lambda: NEVER_MERGED in logs())
        kill(emptied)
        outcome = "served after emptying one of two ensembles"
    for server in emptied:
        server.wipe()
    start(emptied)
    return outcome
