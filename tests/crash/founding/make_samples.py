"""Makes the three-server samples of a release, which samples.py opens. Run this once per release, as root:

  QUORATE_RELEASED=/path/to/released/quorate QUORATE_ETCD_TOOLS=$(tests/compatibility/etcd/install-etcd) \\
      python3 -m tests.crash.founding.make_samples COMMIT [NAME...]

Only the released binary writes the data. QUORATE_BIN is the client that requests the membership changes.
"""

import shutil
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from tests.support.product import USER_ENVIRONMENT, run_isolated

from .clients import HOST
from .entry_points import ENTRY_POINTS
from .lab import Lab, kill, start
from .processes import PATIENCE_S, RELEASED, files, note, run
from .samples import BEFORE_ETCD, DualServer, peer_ports, sample_names, sample_path, store
from .scenarios import RECONFIG, reconfigure
from .servers import Server, ZooServer

# How many writes are acknowledged between the last membership change and the kill.
LAST_WRITES = 60


@contextmanager
def load_on(lab: Lab, servers: Sequence[Server]) -> Iterator[None]:
    """Writes to each port of each server without a pause."""
    done = threading.Event()

    def keep_writing(write: Callable[[], bool]) -> None:
        while not done.is_set():
            write()

    writes = [partial(lab.try_write, it) for it in servers]
    writes += [partial(it.try_etcd_write, lab) for it in servers if isinstance(it, DualServer)]
    threads = [threading.Thread(target=keep_writing, args=(it,), daemon=True) for it in writes]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        done.set()
        for thread in threads:
            thread.join(PATIENCE_S)


def kill_together(servers: Sequence[Server]) -> None:
    for server in servers:
        server.process.kill()


def ensemble(lab: Lab, has_etcd: bool) -> Sequence[Server]:
    """Server 4 replaces server 3. The `server.N` lines are not updated, so only the data have the membership."""
    kind = DualServer if has_etcd else ZooServer
    first, second, removed, added = servers = lab.ensemble(kind, 4, *RECONFIG, "snapCount=200")
    founders, voters = [first, second, removed], [first, second, added]
    for server in servers:
        server.program = RELEASED
    for server in founders:
        server.listed = founders
    start(founders)
    lab.serve(founders)
    added.start()
    reconfigure(lab, first, "add", added.line())
    lab.serve(servers)

    def snapshots(server: Server) -> set[Path]:
        return set(server.data.glob("snapshot-*.snap"))

    before = {it: snapshots(it) for it in voters}
    with load_on(lab, voters):
        lab.until("each voter has a new snapshot", lambda: all(snapshots(it) - before[it] for it in voters))
    # The addition is now in a snapshot. With the default `snapCount`, the removal will be only in the log.
    for server in voters:
        server.kill()
        server.options = list(RECONFIG)
        server.start()
        lab.serve([server])
    removed.may_exit = True
    reconfigure(lab, first, "remove", removed.number)
    ports = [it.peer_port for it in voters]
    lab.until(f"{removed} is removed", lambda: all(peer_ports(it) == ports for it in voters))
    removed.kill()
    lab.serve(voters)
    enough = len(lab.acknowledged) + LAST_WRITES
    with load_on(lab, voters):
        lab.until("more writes are acknowledged", lambda: len(lab.acknowledged) >= enough)
        kill_together(voters)
    return voters


def contains(server: Server, pattern: str, text: bytes) -> bool:
    with suppress(FileNotFoundError):
        return any(text in it.read_bytes() for it in server.data.glob(pattern))
    return False


def has_accepted_record(server: Server) -> bool:
    return contains(server, "founding/ledger", b"founders")


def has_first_membership(server: Server) -> bool:
    """Releases before 0.3.0 have no founding record, and write the first members straight into the log."""
    return server.has("identity") and (server.has("snapshot-*.snap") or contains(server, "*.log", HOST.encode()))


def unfinished_founding(lab: Lab, entry_point: str) -> Sequence[Server]:
    """Kills all servers as soon as one has stored the new ensemble, so before that ensemble has a leader."""
    servers = ENTRY_POINTS[entry_point].prepare(lab, 3, RELEASED)
    # One entry point continues past the record, so that a release leaves both kinds of state.
    stops_at_record = entry_point != "takeover-zookeeper"
    have_started = threading.Event()

    def kill_point(server: Server) -> bool:
        have_started.wait()
        if is_reached := has_first_membership(server) or stops_at_record and has_accepted_record(server):
            kill_together(servers)
        return is_reached

    for server in servers:
        server.program = RELEASED
        server.start(partial(kill_point, server))
    have_started.set()
    lab.until("a server has stored the new ensemble", lambda: all(it.process.was_killed for it in servers))
    return servers


def make(directory: Path, release: str, name: str) -> None:
    run("ip", "link", "set", "lo", "up")
    with Lab(directory / name, directory) as lab:
        voters = ensemble(lab, release not in BEFORE_ETCD) if name == "ensemble" else unfinished_founding(lab, name)
        kill(lab.servers)
        for server in voters:
            note(f"{server} has {', '.join(sorted(files(server.data)))}")
        store(lab, voters, sample_path(release, name))


def main(release: str, *names: str) -> None:
    """Makes each sample in its own namespaces. After a failure, the temporary directory has the logs."""
    directory = Path(tempfile.mkdtemp(prefix="quorate-samples-"))
    variables = {key: value for key, value in USER_ENVIRONMENT.items() if key.startswith("QUORATE_")}
    for name in names or sample_names(release):
        arguments = ["-m", "tests.crash.founding.make_samples", "--isolated", directory, release, name]
        print(f"==== {name}\n{run_isolated(arguments, directory / f'{name}.log', **variables)}", flush=True)
    shutil.rmtree(directory)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["--isolated", directory, release, name]:
            make(Path(directory), release, name)
        case [release, *names] if not release.startswith("-"):
            main(release, *names)
        case _:
            sys.exit(__doc__)
