"""Scenarios that have lost writes, made two histories or left a healthy majority stuck."""

import base64
import hashlib
import json
import re
import subprocess
import threading
import time
import uuid
from collections.abc import Callable, Sequence
from pathlib import Path

from . import entry_points
from .clients import HOST, http_request, zookeeper_delete
from .lab import Lab, kill, start
from .processes import (
    CURRENT,
    ENVIRONMENT,
    ETCD_TOOLS,
    PATIENCE_S,
    RELEASED,
    KillPoint,
    attempt,
    copy,
    files,
    require,
    run,
)
from .proxy import Proxy, is_extended_status_request
from .servers import ORIGINAL, STRICT, EtcdMember, Server, ZooServer, patient_flags
from .sources import source

# How long a server gets to do something wrong, where doing nothing is right and so no event ends the wait.
TEMPTATION_S = 8
EXISTING = "--initial-cluster-state=existing"
SUPERUSER = "super:secret"
RECONFIG = [
    "reconfigEnabled=true",
    "DigestAuthenticationProvider.superDigest=super:"
    + base64.b64encode(hashlib.sha1(SUPERUSER.encode()).digest()).decode(),
]

SCENARIOS: dict[str, Callable[[Lab], None]] = {}
# Those that also run with peer TLS, and whether CI does that.
TLS_SCENARIOS: dict[str, bool] = {}


def scenario(function: Callable[[Lab], None]) -> Callable[[Lab], None]:
    SCENARIOS[function.__name__] = function
    return function


def also_with_tls(in_ci: bool = False) -> Callable[[Callable[[Lab], None]], Callable[[Lab], None]]:
    def register(function: Callable[[Lab], None]) -> Callable[[Lab], None]:
        TLS_SCENARIOS[function.__name__] = in_ci
        return function

    return register


def running_cluster(lab: Lab) -> list[EtcdMember]:
    members = lab.ensemble(EtcdMember, 3)
    source(lab, EtcdMember, 3, CURRENT).copy_to(lab, members)
    start(members)
    lab.converge(members)
    return members


def survivor_of_three(lab: Lab) -> list[EtcdMember]:
    """Returns three members that are not running. Only the first has data."""
    members = lab.ensemble(EtcdMember, 3)
    source(lab, EtcdMember, 3, CURRENT).copy_to(lab, members[:1])
    return members


def member_id(via: EtcdMember, member: EtcdMember) -> str | None:
    listed = (via.call("cluster/member/list") or {}).get("members", [])
    return next((it["ID"] for it in listed if member.peer_url in it["peerURLs"]), None)


def leader_of(lab: Lab, members: Sequence[EtcdMember]) -> EtcdMember:
    def leads(member: EtcdMember) -> bool:
        status = member.call("maintenance/status")
        return status is not None and status.get("leader") == status["header"]["member_id"]

    return lab.until("there is a leader", lambda: next(filter(leads, members), None))


def add_member(lab: Lab, members: list[EtcdMember], new: EtcdMember, *options: str) -> None:
    """Follows etcd's procedure, and appends the new member to `members`."""
    via = members[0]
    lab.until(f"{new} is added", lambda: member_id(via, new) or via.call("cluster/member/add", peerURLs=[new.peer_url]))
    members.append(new)
    new.listed, new.options = list(members), [EXISTING, *options]
    new.start()
    lab.until(f"{new} is healthy", lambda: any(http_request(new.client_port, "/health") for _ in range(50)))
    status = lab.until(f"{new} reports its status", lambda: new.call("maintenance/status"))
    require(not status.get("isLearner"), f"{new} is healthy before it votes")
    lab.converge(members)


def remove_member(lab: Lab, members: list[EtcdMember], old: EtcdMember) -> None:
    members.remove(old)
    via = members[0]
    identifier = lab.until(f"{old} is listed", lambda: member_id(via, old))

    def is_removed() -> bool:
        via.call("cluster/member/remove", ID=identifier)
        return member_id(via, via) is not None and member_id(via, old) is None

    old.may_exit = True
    lab.until(f"{old} is removed", is_removed)
    old.kill()
    lab.serve(members)


def reconfigure(lab: Lab, via: ZooServer, *words: object) -> None:
    """The leader refuses a change until the new server has caught up."""
    command = [CURRENT, "members", *words, "--yes", f"--server={HOST}:{via.client_port}", f"--auth=digest:{SUPERUSER}"]
    lab.until(f"the reconfig {words} succeeds", lambda: attempt(*command).returncode == 0)


def let_leader_forget(lab: Lab, leader: Server, removed: Server) -> None:
    """A removed server stays in the membership for a moment, which only the log shows."""
    # `quorate serve` logs text, and `quorate etcd` logs JSON.
    dropped = rf'leaving(=|":).*{removed.number}'
    lab.within(TEMPTATION_S, lambda: re.search(dropped, leader.process.output()))


def kill_second_founder(lab: Lab, servers: Sequence[Server]) -> Server:
    """Starts the servers. Once one of them has an identity, kills the next other one that writes a file."""
    once = threading.Lock()

    def kill_point(server: Server) -> KillPoint:
        return lambda: any(it.has("identity") for it in servers if it is not server) and once.acquire(blocking=False)

    for server in servers:
        server.start(kill_point(server))
    victim = lab.until("a founder is killed", lambda: next((it for it in servers if it.process.was_killed), None))
    victim.kill()
    for server in servers:
        if server is not victim:
            server.process.stop_tracing()
    return victim


# ---- Takeover ------------------------------------------------------------------------------------------------------


def crash_during_takeover_of_five(lab: Lab, servers: Sequence[Server]) -> None:
    victim = kill_second_founder(lab, servers[:3])
    minority = [it for it in servers[:3] if it is not victim]
    with lab.writing(minority):
        lab.within(TEMPTATION_S, lambda: lab.writers)
        kill(minority)
    majority = [it for it in servers if it not in minority]
    start(majority)
    lab.serve(majority)
    start(minority)
    lab.converge(servers)


@scenario
def crash_during_etcd_takeover_of_five_loses_nothing(lab: Lab) -> None:
    crash_during_takeover_of_five(lab, entry_points.takeover_etcd(lab, 5))


@scenario
def crash_during_zookeeper_takeover_of_five_loses_nothing(lab: Lab) -> None:
    crash_during_takeover_of_five(lab, entry_points.takeover_zookeeper(lab, 5))


@scenario
def takeover_finishes_after_a_restart(lab: Lab) -> None:
    members = entry_points.takeover_etcd(lab, 3)
    start([kill_second_founder(lab, members[:2]), members[2]])
    lab.converge(members)


@scenario
def takeover_finishes_without_one_of_its_first_two_members(lab: Lab) -> None:
    members = entry_points.takeover_etcd(lab, 3)
    lost = kill_second_founder(lab, members[:2])
    members[2].start()
    lab.converge([it for it in members if it is not lost])


@scenario
def takeover_passes_over_a_longer_log_that_reaches_no_peer(lab: Lab) -> None:
    members = lab.ensemble(EtcdMember, 3)
    for member in members:
        member.program = ORIGINAL
    start(members)
    lab.converge(members)
    leader = leader_of(lab, members)
    followers = [it for it in members if it is not leader]
    kill(followers)
    require(not lab.try_write(leader), "etcd has acknowledged a write without a quorum")
    leader.kill()
    for member in members:
        member.program = CURRENT
    leader.block_outgoing()
    leader.start()
    lab.until(f"{leader} is running", leader.responds)
    start(followers)
    lab.converge(followers)


@scenario
def takeover_finishes_with_a_member_that_missed_a_removal(lab: Lab) -> None:
    first, lost, lagging = members = lab.ensemble(EtcdMember, 3)
    for member in members:
        member.program = ORIGINAL
    start(members)
    lab.converge(members)
    learner = lab.add(EtcdMember, 4)
    lab.until(
        f"{learner} is added",
        lambda: (
            member_id(first, learner) or first.call("cluster/member/add", peerURLs=[learner.peer_url], isLearner=True)
        ),
    )
    lab.converge(members)
    lagging.kill()
    remove_member(lab, [first, lost, learner], learner)
    kill(members)
    first.program = lagging.program = CURRENT
    start([first, lagging])
    lab.serve([first, lagging])


@scenario
def wal_without_its_data_directory_does_not_bootstrap(lab: Lab) -> None:
    member = lab.add(EtcdMember, 1)
    member.program, member.options = ORIGINAL, [f"--wal-dir={member.home / 'wal'}"]
    member.start()
    lab.serve([member])
    member.kill()
    copy(member.data, member.home / "volume")
    member.wipe()
    member.program = CURRENT
    member.start()
    lab.objects(member)
    member.kill()
    copy(member.home / "volume", member.data)
    member.start()
    lab.serve([member])


@scenario
def newest_etcd_directory_objects_if_it_starts_last(lab: Lab) -> None:
    old = source(lab, EtcdMember, 3, ORIGINAL)
    *stale, newest = members = entry_points.takeover_etcd(lab, 3)
    copy(old.early_copy, members[0].data)
    lab.acknowledged = set(old.early_keys)
    start(stale)
    lab.converge(stale)
    newest.start()
    lab.objects(newest)
    lab.converge(stale)
    # Its writes are still there for etcd, beside a member that lacks them. `--force-new-cluster` would drop the
    # last one if the kill came before etcd had stored its commit index.
    kill(members)
    lagging = members[1]
    lagging.program = newest.program = ORIGINAL
    lab.acknowledged.clear()
    old.copy_to(lab, [lagging])
    for name in files(newest.data):
        if not name.startswith("member/") or name == "member/read-by-quorate":
            (newest.data / name).unlink()
    start([lagging, newest])
    lab.serve([newest])


@scenario
def diverged_etcd_members_are_not_taken_over(lab: Lab) -> None:
    snapshot = source(lab, EtcdMember, 3, ORIGINAL).etcd_snapshot
    members = lab.ensemble(EtcdMember, 3)
    # Two clusters with one ID each get one write. Members 1 and 3 then have different keys at the same revision.
    for pair in members[:2], members[1:]:
        for member in pair:
            member.restore_with_etcdutl(snapshot)
            member.program = ORIGINAL
        start(pair)
        lab.acknowledged.clear()
        lab.serve(pair)
        kill(pair)
    diverged = members[::2]
    for member in diverged:
        member.program, member.may_exit = CURRENT, True
    start(diverged)

    def has_objected() -> bool:
        require(all(it.keys() is None for it in diverged), "a member serves although its peer has other keys")
        return any(it.has_objected() for it in diverged)

    lab.until("a member reports the divergence", has_objected)


@scenario
def takeover_leaves_no_outdated_database_for_etcd_tools(lab: Lab) -> None:
    members = entry_points.takeover_etcd(lab, 3)
    start(members[:2])
    lab.converge(members[:2])
    members[2].start()
    lab.converge(members)
    outdated = [it for it in members if it.has("member/snap/db")]
    require(not outdated, f"{outdated} still have member/snap/db, which lacks the writes since the takeover")


@scenario
def zookeeper_trial_on_one_server_does_not_replace_the_ensemble(lab: Lab) -> None:
    *majority, trial = servers = entry_points.bootstrap(lab, 3)
    start(servers)
    lab.converge(servers)
    trial.kill()
    run(CURRENT, "export", trial.target())
    trial.program, trial.listed = ORIGINAL, []
    trial.start()
    lab.until(f"ZooKeeper serves on {trial}", lambda: trial.put("trial"))
    # ZooKeeper's zxid must stay ahead of the ensemble's.
    for number in range(200):
        trial.put(f"trial-{number}")
    trial.kill()
    lab.serve(majority)
    trial.program, trial.listed = CURRENT, servers
    trial.start()
    lab.objects(trial)
    for server in majority:
        server.kill()
        server.start()
        lab.serve(majority)


def switch(lab: Lab, servers: Sequence[Server], program: Path) -> None:
    kill(servers)
    for server in servers:
        server.program = program
        # ZooKeeper runs without an export only where there is no fence, as after an earlier release.
        if program == ORIGINAL and (theirs := server.data / "version-2").is_symlink():
            theirs.unlink()
            (server.data / "version-2-before-migration").rename(theirs)
    start(servers)
    lab.until(f"{servers} serve", lambda: all(it.keys() is not None for it in servers))


@scenario
def last_release_runs_in_a_fenced_directory_and_exports_it_to_zookeepers_user(lab: Lab) -> None:
    zookeeper, quorate = 54_322, 54_321
    servers = entry_points.takeover_zookeeper(lab, 3)
    for server in servers:
        run("chown", "-R", zookeeper, server.data / "version-2")
    for program in CURRENT, RELEASED:
        switch(lab, servers, program)
        lab.converge(servers)
    kill(servers)
    for server in servers:
        theirs = server.data / "version-2"
        require(not theirs.is_dir(), f"{server} is not fenced")
        run("chown", "--no-dereference", quorate, server.data, server.data / "lock", theirs)
        run(RELEASED, "export", server.target())
        owners = {it.stat().st_uid for it in [theirs, *theirs.iterdir()]}
        require(owners == {zookeeper}, f"the export of {server} belongs to {owners}")

    def exported_zxid(server: Server) -> int:
        [snapshot] = (server.data / "version-2").glob("snapshot.*")
        return int(snapshot.suffix.removeprefix("."), 16)

    # ZooKeeper exits if its snapshot is ahead of its leader, so the server that is furthest behind starts last.
    behind, *majority = sorted(servers, key=exported_zxid)
    switch(lab, majority, ORIGINAL)
    switch(lab, [behind], ORIGINAL)
    lab.converge(servers)
    switch(lab, servers, CURRENT)
    lab.converge(servers)


@scenario
@also_with_tls()
def second_migration_has_the_writes_since_the_first_was_called_off(lab: Lab) -> None:
    servers = entry_points.takeover_zookeeper(lab, 3)
    switch(lab, servers, CURRENT)
    servers[2].kill()
    switch(lab, servers[:2], ORIGINAL)
    lab.serve(servers[:2])
    switch(lab, servers, CURRENT)
    lab.converge(servers)
    # Now clients have written to both.
    switch(lab, servers, ORIGINAL)
    lab.until("ZooKeeper acknowledges a write", lambda: all(it.put(f"unwanted-{uuid.uuid4()}") for it in servers))
    kill(servers)
    for server in servers:
        server.program = CURRENT
        require(attempt(CURRENT, "check", server.target()).returncode == 3, f"the check of {server} does not fail")
        server.start()
        lab.objects(server)
    for options in ["quorate.ignoreZookeeperData=true"], []:
        for server in servers:
            server.options = [STRICT, *options]
        switch(lab, servers, CURRENT)
        lab.converge(servers)


@scenario
@also_with_tls()
def member_that_missed_all_writes_keeps_its_data_when_zookeepers_are_ignored(lab: Lab) -> None:
    first, lost, lagging = servers = entry_points.takeover_zookeeper(lab, 3)
    switch(lab, servers, CURRENT)
    lagging.kill()
    lab.serve([first, lost])
    switch(lab, servers, ORIGINAL)
    lab.until("ZooKeeper acknowledges a write", lambda: all(it.put(f"unwanted-{uuid.uuid4()}") for it in servers))
    kill(servers)
    lagging.program = first.program = CURRENT
    lagging.start()
    lab.until(f"{lagging} waits for its peers", lambda: "waiting for the ensemble" in lagging.process.output())
    lagging.kill()
    lagging.options = first.options = [STRICT, "quorate.ignoreZookeeperData=true"]
    start([first, lagging])
    lab.converge([first, lagging])


@scenario
@also_with_tls()
def migration_of_an_emptied_tree_revives_no_znode(lab: Lab) -> None:
    servers = entry_points.takeover_zookeeper(lab, 3)
    newest = servers[::2]
    switch(lab, newest, ORIGINAL)

    def is_emptied() -> bool:
        for key in newest[0].keys() or []:
            zookeeper_delete(newest[0].client_port, key)
        return all(it.keys() == set() for it in newest)

    lab.until("the tree is empty", is_emptied)
    lab.acknowledged.clear()
    switch(lab, servers, CURRENT)
    require(not any(it.keys() for it in servers), "deleted znodes are back")


# ---- Rolled-back disks ---------------------------------------------------------------------------------------------


def save_image(lab: Lab, server: Server) -> None:
    server.kill()
    copy(server.data, server.home / "image")
    server.start()
    lab.serve([server])


def roll_back_first(lab: Lab, servers: Sequence[Server]) -> None:
    first, *others = servers
    first.kill()
    copy(first.home / "image", first.data)
    lab.serve(others)
    first.start()
    lab.converge(servers)


def grown_cluster(lab: Lab, first_program: Path = CURRENT) -> list[EtcdMember]:
    """Grows a cluster as kubeadm does. The first member has an image from before the growth."""
    members = lab.ensemble(EtcdMember, 1)
    members[0].program = first_program
    start(members)
    lab.serve(members)
    members[0].program = CURRENT
    save_image(lab, members[0])
    for number in 2, 3:
        add_member(lab, members, lab.add(EtcdMember, number))
    return members


@scenario
def rolled_back_first_member_rejoins(lab: Lab) -> None:
    roll_back_first(lab, grown_cluster(lab))


@scenario
def first_member_rolled_back_to_before_its_migration_rejoins(lab: Lab) -> None:
    roll_back_first(lab, grown_cluster(lab, ORIGINAL))


@scenario
def rolled_back_first_server_rejoins_and_keeps_its_members_file(lab: Lab) -> None:
    servers = lab.ensemble(ZooServer, 1, STRICT, *RECONFIG)
    first = servers[0]
    source(lab, ZooServer, 1, CURRENT).copy_to(lab, servers)
    copy(first.data, first.home / "image")
    first.start()
    lab.converge(servers)
    for number in 2, 3:
        new = lab.add(ZooServer, number)
        servers.append(new)
        new.listed, new.options = list(servers), first.options
        new.start()
        reconfigure(lab, first, "add", new.line())
        lab.converge(servers)
    members_file = first.home / "zoo.cfg.members"

    def lists_all() -> bool:
        return members_file.exists() and all(f"server.{it.number}=" in members_file.read_text() for it in servers)

    lab.until("the members file lists all servers", lists_all)
    roll_back_first(lab, servers)
    require(lists_all(), f"{members_file} no longer lists all servers")


@scenario
def two_rolled_back_followers_catch_up(lab: Lab) -> None:
    members = running_cluster(lab)
    for member in members:
        member.pause()
        copy(member.data, member.home / "image")
        member.resume()
    lab.converge(members)
    leader = leader_of(lab, members)
    followers = [it for it in members if it is not leader]
    # The leader must still lead when they return, however long the copies take.
    leader.pause()
    kill(followers)
    for follower in followers:
        copy(follower.home / "image", follower.data)
    start(followers)
    leader.resume()
    lab.converge(members)


# ---- Restore -------------------------------------------------------------------------------------------------------


@scenario
def etcd_snapshot_restored_on_every_member_makes_one_cluster(lab: Lab) -> None:
    members = entry_points.restore_all_etcd(lab, 3)
    start(members)
    lab.converge(members)


@scenario
def backup_restored_on_every_server_makes_one_ensemble(lab: Lab) -> None:
    servers = entry_points.restore_all(lab, 3)
    start(servers)
    lab.converge(servers)


@scenario
def member_restored_beside_a_running_majority_objects(lab: Lab) -> None:
    snapshot = source(lab, EtcdMember, 3, CURRENT).etcd_snapshot
    *majority, restored = running_cluster(lab)
    restored.kill()
    restored.wipe()
    run(CURRENT, "snapshot", "restore", snapshot, restored.target())
    restored.start()
    lab.objects(restored)
    lab.converge(majority)
    restored.kill()
    restored.wipe()
    restored.start()
    lab.converge([*majority, restored])


@scenario
def restored_member_that_starts_first_does_not_fence_the_majority(lab: Lab) -> None:
    old = source(lab, EtcdMember, 3, CURRENT)
    restored, *majority = lab.ensemble(EtcdMember, 3)
    old.copy_to(lab, majority)
    run(CURRENT, "snapshot", "restore", old.backup, restored.target())
    restored.start()
    lab.within(TEMPTATION_S, lambda: lab.read(restored))
    start(majority)
    lab.converge(majority)
    lab.objects(restored)


@scenario
def snapshot_restored_member_by_member_after_a_takeover_is_not_discarded(lab: Lab) -> None:
    members, snapshot = entry_points.takeover_etcd(lab, 3), lab.root / "snapshot.db"
    start(members)
    lab.converge(members)
    members[0].etcdctl("snapshot", "save", snapshot)
    saved = set(lab.acknowledged)
    lab.serve(members)
    unwanted, lab.acknowledged = lab.acknowledged - saved, saved
    for member in members:
        member.kill()
        member.restore_with_etcdutl(snapshot)
        member.start()
        if member is members[0]:
            lab.objects(member)
    lab.converge(members)
    require(not unwanted & lab.until("a read succeeds", members[0].keys), "the restore has not taken effect")


@scenario
def snapshots_that_differ_only_in_their_users_make_no_cluster(lab: Lab) -> None:
    members = lab.ensemble(EtcdMember, 3)
    old, before, after = lab.add(EtcdMember, 4), lab.root / "before.db", lab.root / "after.db"
    old.program = ORIGINAL
    old.start()
    lab.serve([old])
    old.etcdctl("snapshot", "save", before)
    old.etcdctl("user", "add", "root:secret")
    old.etcdctl("snapshot", "save", after)
    old.kill()
    for member, snapshot in zip(members, [before, after], strict=False):
        run(CURRENT, "snapshot", "restore", snapshot, member.target())
        member.start()
    lab.objects(members[0])


# ---- Quorum loss ---------------------------------------------------------------------------------------------------


def has_no_quorum(lab: Lab, member: EtcdMember) -> None:
    """Waits until the member rejects a read that needs no quorum, as it does once it has stopped serving."""
    lab.until(f"{member} stops serving", lambda: member.call("kv/range", key="AA==", serializable=True) is None)


def status_revision(member: EtcdMember) -> int:
    (endpoint,) = json.loads(member.etcdctl("endpoint", "status", "--write-out=json"))
    return endpoint["Status"]["header"]["revision"]


@scenario
def survivor_saves_a_snapshot_that_etcdutl_restores(lab: Lab) -> None:
    survivor, *lost = members = running_cluster(lab)
    snapshot = lab.root / "snapshot.db"
    kill(lost)
    has_no_quorum(lab, survivor)
    require(status_revision(survivor) > len(lab.acknowledged), "the status reports an outdated revision")
    survivor.etcdctl("snapshot", "save", snapshot)
    survivor.kill()
    for member in members:
        member.restore_with_etcdutl(snapshot)
    start(members)
    lab.converge(members)


@scenario
def isolated_member_reports_its_status_while_other_calls_go_to_its_peers(lab: Lab) -> None:
    isolated, *majority = members = running_cluster(lab)
    snapshot = lab.root / "snapshot.db"
    revision = status_revision(isolated)
    isolated.isolate()
    has_no_quorum(lab, isolated)
    lab.serve(majority)
    # `etcdctl txn` connects to all endpoints before it reads its input, and does not retry a write that has failed.
    endpoints = ",".join(it.client_url for it in members)
    command = [str(ETCD_TOOLS / "etcdctl"), f"--endpoints={endpoints}", *patient_flags(), "txn"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE}
    clients = [subprocess.Popen(command, env=ENVIRONMENT, text=True, **pipes) for _ in range(12)]
    require(status_revision(isolated) == revision, "the status does not report the member's own revision")
    isolated.etcdctl("snapshot", "save", snapshot)
    saved = json.loads(run(ETCD_TOOLS / "etcdutl", "snapshot", "status", snapshot, "--write-out=json"))
    require(saved["revision"] == revision, f"the snapshot has revision {saved['revision']} instead of {revision}")
    # The member has accepted two later connections, so it has accepted those of the clients too.
    for number, client in enumerate(clients):
        _, errors = client.communicate(f"\nput key-{number} value\n\n\n", PATIENCE_S)
        if client.returncode == 0:
            lab.acknowledged.add(f"key-{number}")
        else:
            # An election among the peers can fail a write too.
            require(any(f"Addr: '{HOST}:{it.client_port}'" in errors for it in majority), f"a write failed: {errors}")
    require(isolated.keys() is None, f"{isolated} serves reads without a quorum")
    lab.converge(majority)


@scenario
@also_with_tls()
def forced_new_cluster_grows_by_member_add(lab: Lab) -> None:
    survivor, *replacements = survivor_of_three(lab)
    survivor.options = ["--force-new-cluster"]
    survivor.start()
    members = [survivor]
    lab.converge(members)
    for member in replacements:
        # The members share a template.
        add_member(lab, members, member, "--force-new-cluster")
    members[2].kill()
    members[2].start()
    lab.converge(members)
    # The flag was left in the unit file, and is removed later.
    for survivor.options in ["--force-new-cluster"], []:
        survivor.kill()
        survivor.start()
        lab.converge(members)


@scenario
@also_with_tls()
def force_flag_acts_on_data_that_arrive_after_a_start_without_any(lab: Lab) -> None:
    old, survivor = source(lab, EtcdMember, 3, CURRENT), lab.ensemble(EtcdMember, 3, "--force-new-cluster")[0]
    survivor.start()
    lab.until(f"{survivor} is running", survivor.responds)
    survivor.kill()
    run("cp", "--archive", "--sparse=always", f"{old.root / survivor.name / 'data'}/.", survivor.data)
    lab.acknowledged |= old.keys
    survivor.start()
    lab.converge([survivor])


@scenario
def forced_new_cluster_serves_after_an_early_restart_without_the_flag(lab: Lab) -> None:
    survivor = survivor_of_three(lab)[0]
    survivor.options = ["--force-new-cluster"]
    survivor.start()
    lab.until("the old data is set aside", lambda: survivor.has("set-aside-*"))
    lab.within(TEMPTATION_S / 4, lambda: lab.read(survivor))
    survivor.kill()
    survivor.options = []
    survivor.start()
    lab.converge([survivor])


@scenario
def recovered_observer_gives_its_data_to_empty_voters(lab: Lab) -> None:
    *voters, observer = servers = lab.ensemble(ZooServer, 4)
    observer.is_observer = True
    start(servers)
    lab.serve(servers)
    kill(servers)
    for voter in voters:
        voter.wipe()
    run(CURRENT, "recover", observer.target(), "--yes")
    observer.start()
    lab.until(f"{observer} is running", observer.responds)
    start(voters)
    with lab.writing(voters):
        lab.serve(servers)
    lab.converge(voters)


@scenario
def strict_recovery_finishes_with_a_marker_if_its_second_founder_is_lost(lab: Lab) -> None:
    first, lost, late = entry_points.recover(lab, 3)
    first.start()
    lost.start(lambda: lost.has("founding/*.snap*"))
    lab.until(f"{lost} is killed while it copies the data", lambda: lost.process.was_killed)
    late.start()
    run(CURRENT, "bootstrap", late.target())
    lab.converge([first, late])


@scenario
def recovered_member_follows_initial_cluster(lab: Lab) -> None:
    survivor = survivor_of_three(lab)[0]
    run(CURRENT, "recover", survivor.target(), "--yes")
    survivor.listed = [survivor]
    survivor.start()
    lab.converge([survivor])


# ---- Members -------------------------------------------------------------------------------------------------------


@scenario
def new_cluster_serves_with_one_member_absent(lab: Lab) -> None:
    members = lab.ensemble(EtcdMember, 3)
    start(members[:2])
    lab.converge(members[:2])
    members[2].start()
    lab.converge(members)


@scenario
def new_ensemble_waits_for_every_voter_unless_a_majority_has_the_marker(lab: Lab) -> None:
    *majority, late = servers = entry_points.bootstrap(lab, 3)
    start(majority)
    lab.until("they name the command", lambda: all("quorate bootstrap" in it.process.output() for it in majority))
    run(CURRENT, "bootstrap", majority[0].target())
    require(not lab.within(TEMPTATION_S, lambda: majority[0].put("early")), "one marker was enough")
    run(CURRENT, "bootstrap", majority[1].target())
    lab.converge(majority)
    late.start()
    lab.converge(servers)


@scenario
@also_with_tls()
def grown_ensemble_survives_its_first_server_with_one_that_starts_late(lab: Lab) -> None:
    first, second, late = servers = lab.ensemble(ZooServer, 3)
    source(lab, ZooServer, 1, CURRENT).copy_to(lab, [first])
    first.start()
    lab.until(f"{first} is running", first.responds)
    second.start()
    lab.converge([first, second])
    first.kill()
    late.start()
    lab.serve([second, late])
    first.start()
    lab.converge(servers)


@scenario
@also_with_tls()
def server_that_was_migrated_and_then_grew_is_survived_by_one_that_starts_late(lab: Lab) -> None:
    first, second, late = servers = lab.ensemble(ZooServer, 3)
    source(lab, ZooServer, 1, ORIGINAL).copy_to(lab, [first])
    first.listed = [first]
    first.start()
    lab.serve([first])
    first.kill()
    first.listed = servers
    start([first, second])
    lab.converge([first, second])
    first.kill()
    late.start()
    lab.serve([second, late])


@scenario
def server_that_was_restored_and_then_grew_survives_the_second_with_one_that_starts_late(lab: Lab) -> None:
    first, second, late = servers = entry_points.restore_one(lab, 3)
    first.listed = [first]
    first.start()
    lab.serve([first])
    first.kill()
    first.listed = servers
    start([first, second])
    lab.converge([first, second])
    second.kill()
    late.options = []
    late.start()
    lab.serve([first, late])


def growth_misses_a_joining_server(lab: Lab, suspend: Callable[[Server], None], has_marker: bool) -> list[ZooServer]:
    """Returns the three servers, of which only the second still runs."""
    first, second, blank = servers = lab.ensemble(ZooServer, 3, STRICT)
    source(lab, ZooServer, 1, CURRENT).copy_to(lab, [first])
    first.listed = [first]
    if has_marker:
        run(CURRENT, "bootstrap", blank.target())
    start([first, blank])
    lab.until(f"{blank} waits for the log", lambda: blank.has("identity") and not blank.has("founding"))
    suspend(blank)
    first.kill()
    first.listed = servers
    start([first, second])
    lab.converge([first, second])
    first.kill()
    return servers


@scenario
@also_with_tls()
def grown_ensemble_survives_its_first_server_with_a_blank_one_that_was_paused(lab: Lab) -> None:
    _, second, blank = growth_misses_a_joining_server(lab, Server.pause, has_marker=True)
    blank.resume()
    lab.converge([second, blank])


@scenario
@also_with_tls()
def grown_ensemble_survives_its_first_server_with_a_blank_one_that_restarts(lab: Lab) -> None:
    _, second, blank = growth_misses_a_joining_server(lab, Server.kill, has_marker=True)
    blank.start()
    lab.converge([second, blank])


@scenario
def grown_ensemble_survives_its_first_server_with_one_that_joined_during_a_slow_sync(lab: Lab) -> None:
    """The first server has not committed the addition of the third as a learner when the third joins."""
    first, second, third = lab.ensemble(ZooServer, 3)
    source(lab, ZooServer, 1, CURRENT).copy_to(lab, [first])
    first.start()
    lab.until(f"{first} leads", lambda: "a membership change is waiting" in first.process.output())
    delay = first.process.delay_syncs(1, lab.root / "strace.log")
    lab.until(f"the syncs of {first} are slow", lambda: "attached" in delay.output())
    third.start()
    lab.until(f"{third} joins", lambda: third.has("joining"))
    third.kill()
    delay.kill()
    second.start()
    lab.converge([first, second])
    first.kill()
    third.start()
    lab.converge([second, third])


@scenario
def growth_does_not_wait_for_a_third_server_whose_disk_hangs(lab: Lab) -> None:
    first, second, third = servers = lab.ensemble(ZooServer, 3)
    source(lab, ZooServer, 1, CURRENT).copy_to(lab, [first])
    first.listed = [first]
    start(servers)
    lab.until("the new servers wait for the log", lambda: second.has("identity") and third.has("identity"))
    delay = third.process.delay_syncs(int(2 * PATIENCE_S), lab.root / "strace.log")
    lab.until(f"the disk of {third} hangs", lambda: "attached" in delay.output())
    first.kill()
    first.listed = servers
    first.start()
    lab.converge([first, second])
    first.kill()
    delay.kill()
    lab.converge([second, third])


@scenario
def blank_server_that_may_not_bootstrap_elects_nobody_after_a_growth(lab: Lab) -> None:
    """Another directory may have taken its seat meanwhile, and have acknowledged writes that the second one lacks."""
    first, second, blank = servers = growth_misses_a_joining_server(lab, Server.kill, has_marker=False)
    blank.start()
    require(not lab.within(TEMPTATION_S, lambda: second.put("early")), f"{blank} has voted")
    first.start()
    lab.converge(servers)


@scenario
def second_replacement_joins_a_leader_whose_line_names_loopback(lab: Lab) -> None:
    members = running_cluster(lab)
    first = members[0]

    def make_first_lead() -> bool:
        leader = leader_of(lab, members)
        if leader is not first:
            leader.call("maintenance/transfer-leadership", targetID=member_id(first, first))
        return leader is first

    for old in members[1:]:
        lab.until(f"{first} leads", make_first_lead)
        remove_member(lab, members, old)
        let_leader_forget(lab, first, old)
        add_member(lab, members, lab.add(EtcdMember, old.number + 2))


@scenario
def replacement_joins_a_leader_whose_line_names_all_addresses(lab: Lab) -> None:
    first, *removed = servers = lab.ensemble(ZooServer, 3, *RECONFIG)
    first.own_host = "0.0.0.0"
    start(servers)
    lab.converge(servers)
    reconfigure(lab, first, "remove", *(it.number for it in removed))
    kill(removed)
    lab.serve([first])
    let_leader_forget(lab, first, removed[-1])
    new = lab.add(ZooServer, 4)
    new.listed, new.options = [first, new], [STRICT, *RECONFIG]
    new.start()
    reconfigure(lab, first, "add", new.line())
    lab.converge([first, new])


@scenario
def emptied_member_finds_its_id_after_a_remove_and_an_add(lab: Lab) -> None:
    members = running_cluster(lab)
    remove_member(lab, members, members[0])
    add_member(lab, members, lab.add(EtcdMember, 4))
    # The IDs are now 2, 3 and 4, but the order of the URLs suggests 1, 2 and 3. No peer is running to correct that.
    kill(members)
    *others, emptied = members
    emptied.wipe()
    emptied.options = []
    emptied.start()
    lab.until(f"{emptied} has assumed an ID", lambda: emptied.has("members.cfg"))
    start(others)
    lab.converge(members)


# ---- Strangers -----------------------------------------------------------------------------------------------------


def cluster_at(lab: Lab, numbers: range) -> list[EtcdMember]:
    members = [lab.add(EtcdMember, it) for it in numbers]
    for member in members:
        member.listed = list(members)
    return members


@scenario
@also_with_tls(in_ci=True)
def emptied_founders_do_not_bootstrap_while_a_later_member_calls(lab: Lab) -> None:
    members = cluster_at(lab, range(1, 4))
    *emptied, retired = members
    start(members)
    lab.converge(members)
    (survivor,) = cluster_at(lab, range(4, 5))
    add_member(lab, members, survivor)
    remove_member(lab, members, retired)
    kill(emptied)
    for member in emptied:
        member.wipe()
    start(emptied)
    lab.until("they report the caller", lambda: all("server 4 of ensemble" in it.process.output() for it in emptied))
    lab.within(TEMPTATION_S, lambda: any(lab.read(it) for it in emptied))


def restored_copy(lab: Lab, original: EtcdMember) -> EtcdMember:
    """Returns a cluster of one, with the ID of the original's first member."""
    backup, (copied,) = lab.root / "backup.tar", cluster_at(lab, range(11, 12))
    run(CURRENT, "snapshot", "save", original.target(), backup)
    run(CURRENT, "snapshot", "restore", backup, copied.target())
    copied.start()
    lab.until(f"{copied} serves", lambda: copied.put("staging"))
    return copied


def stranger_takes_an_address(lab: Lab, prepare: Callable[[EtcdMember], EtcdMember]) -> None:
    *majority, dead = members = cluster_at(lab, range(1, 4))
    start(members)
    lab.converge(members)
    stranger = prepare(majority[0])
    kill([dead, stranger])
    stranger.borrows_from = dead
    stranger.start()
    lab.until(f"{stranger} serves", lambda: stranger.put("staging"))
    lab.until("the leader has met it", lambda: any("it is server 1 of" in it.process.output() for it in majority))
    for member in majority:
        lab.serve(majority)
        member.kill()
        member.start()
    lab.converge(majority)


@scenario
@also_with_tls()
def unrelated_server_1_at_a_dead_members_address_is_no_duplicate(lab: Lab) -> None:
    def prepare(_: EtcdMember) -> EtcdMember:
        unrelated = lab.add(EtcdMember, 11)
        unrelated.start()
        lab.until(f"{unrelated} serves", lambda: unrelated.put("foreign"))
        return unrelated

    stranger_takes_an_address(lab, prepare)


@scenario
@also_with_tls()
def restored_copy_at_a_dead_members_address_stops_nothing(lab: Lab) -> None:
    stranger_takes_an_address(lab, lambda original: restored_copy(lab, original))


@scenario
@also_with_tls(in_ci=True)
def restored_and_then_recovered_copy_stops_nothing(lab: Lab) -> None:
    def prepare(original: EtcdMember) -> EtcdMember:
        copied = restored_copy(lab, original)
        copied.kill()
        run(CURRENT, "recover", copied.target(), "--yes")
        copied.start()
        lab.until(f"{copied} serves", lambda: copied.put("staging"))
        return copied

    stranger_takes_an_address(lab, prepare)


@scenario
@also_with_tls()
def stranger_at_a_listed_address_does_not_hold_up_a_bootstrap(lab: Lab) -> None:
    *majority, late = members = cluster_at(lab, range(1, 4))
    strangers = cluster_at(lab, range(11, 14))
    strangers[2].borrows_from = late
    start(strangers)
    lab.until("the strangers serve", lambda: strangers[2].put("foreign"))
    start(majority)
    lab.converge(majority)
    kill(strangers)
    late.start()
    lab.converge(members)
    require("foreign" not in lab.until("a read succeeds", late.keys), "the members have joined the strangers")


@scenario
def lost_responses_of_a_copy_do_not_fence_the_original(lab: Lab) -> None:
    *majority, dead = members = cluster_at(lab, range(1, 4))
    start(members)
    lab.converge(members)
    copied = restored_copy(lab, majority[0])
    dead.kill()
    dropped: list[float] = []

    def loses_a_response(frame: bytes) -> bool:
        """Never drops the repetition of a request. One that reports a membership is not repeated."""
        is_due = not dropped or time.monotonic() > dropped[-1] + TEMPTATION_S / 2
        if is_lost := is_due and is_extended_status_request(frame) and b"membership\xc0" in frame:
            dropped.append(time.monotonic())
        return is_lost

    Proxy(dead.peer_port, copied.peer_port, loses_a_response)
    lab.until("two responses were lost", lambda: len(dropped) > 1)
    lab.converge(majority)
    require(not any("was replaced by" in it.process.output() for it in majority), "a lost response has fenced them")


@scenario
@also_with_tls()
def repeated_recovery_fences_the_old_quorum_from_another_address(lab: Lab) -> None:
    lost, *returning = lab.ensemble(EtcdMember, 3)
    source(lab, EtcdMember, 3, CURRENT).copy_to(lab, [lost, *returning])
    moved = lab.add(EtcdMember, 4)
    copy(lost.data, moved.data)
    for _ in range(2):
        run(CURRENT, "recover", moved.target(), "--yes")
    moved.borrows_from = lost
    moved.start()
    lab.serve([moved])
    start(returning)
    lab.until("they are fenced", lambda: all("was replaced by" in it.process.output() for it in returning))


@scenario
@also_with_tls()
def restore_elsewhere_fences_the_old_quorum_once_it_has_grown_into_its_place(lab: Lab) -> None:
    old = source(lab, EtcdMember, 3, CURRENT)
    reused, *returning = lab.ensemble(EtcdMember, 3)
    old.copy_to(lab, returning)
    members = [lab.add(EtcdMember, 4)]
    run(CURRENT, "snapshot", "restore", old.backup, members[0].target())
    lab.acknowledged = set(old.early_keys)
    start(members)
    lab.serve(members)
    add_member(lab, members, reused)
    start(returning)
    lab.until("they are fenced", lambda: all("was replaced by" in it.process.output() for it in returning))
    require(all(it.keys() is None for it in returning), "the old quorum serves")
    lab.converge(members)
