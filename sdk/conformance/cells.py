"""The scenarios of the lock contract (docs/recipes/contract.md). Each states the rules that it checks.

A driver's work reports the stop signal and then waits, so a scenario decides how long the clean-up takes.
"""

import queue
import signal
import time

from holders import IMPLEMENTATIONS, LIBRARIES, Overlap
from proxy import LIST, MULTI, PING, SYNC
from servers import LIMIT_S, wait_until

from tests.support.product import ENVIRONMENT, QUORATE, spawn

# For scenarios that wait for a deadline. All others use 40 s, and expect the signal before any deadline could send it.
SHORT_S, PROMPT_S = 12, 15
CELLS = []


def cell_for(implementations):
    def register(scenario):
        CELLS.extend((scenario, it) for it in implementations)
        return scenario

    return register


every = cell_for(IMPLEMENTATIONS)


def stopped(cell):
    """The result of work that has seen a stop signal and returned. In Go and Rust, the work's own result decides."""
    return {"cli": "lost", "go": "ok", "rust": "ok"}.get(cell.implementation, "stopped")


def check_history(cell, holder, cause):
    if cell.servers.is_quorate:

        def causes():
            tenures = cell.quorate("who", "--history")
            return [it["cause"] for it in tenures if (it["identity"], it["token"]) == (holder.identity, holder.token)]

        found = wait_until(lambda: [it for it in causes() if it], "the end of the tenure in the history")
        assert found == [cause], f"the history has {found}, not {cause}"


def check_empty(cell):
    wait_until(lambda: not cell.children(), "the contenders' znodes to be deleted")


def stops_before_the_successor(cell, holder, fault):
    successor = cell.queue_up()
    fault()
    holder.expect("signal")
    holder.tell("finish")
    successor.expect("start")
    holder.expect(f"result {stopped(cell)}", "result lost")
    successor.finish()


def learns_of_its_loss(holder):
    # `quorate lock` may kill its command before that has reported the signal.
    if holder.expect("signal", *["result lost"] * holder.identity.startswith("cli"), limit_s=PROMPT_S) == "signal":
        holder.finish("lost")


@every
def ignored_signal(cell):
    """Rule 4: the process, or the command of `quorate lock`, ends before the successor starts.

    It has 1/24 of the timeout for that, so the timeout is long, and this scenario starts first.
    """
    holder = cell.hold(timeout_s=36)
    successor = cell.queue_up()
    holder.link.cut()
    holder.expect("signal")
    holder.expect("exit", "result lost")
    assert holder.process.returncode == 123 and cell.path in holder.log.read_text()
    successor.expect("start")


@cell_for([*LIBRARIES, "rust"])
def paused_holder(cell):
    """Rule 4 does no harm: after a pause that outlasts the session, the work still gets time for its clean-up."""
    holder = cell.hold(timeout_s=24)
    holder.process.send_signal(signal.SIGSTOP)
    check_empty(cell)
    holder.process.send_signal(signal.SIGCONT)
    holder.expect("signal")
    holder.expect_nothing(for_s=2)
    holder.finish("lost")
    holder.expect_nothing(for_s=8)


@cell_for(["python", "go", "java"])
def slow_link(cell):
    """Rule 1 with a long round trip. With a chroot, Java treats Quorate as ZooKeeper."""
    cell.admin.ensure_path(cell.path)
    link = cell.link()
    link.delay_s = 0.5
    holder = cell.hold("chroot", link=link, timeout_s=24, rounds=2)
    holder.expect_nothing(for_s=12)
    holder.finish()
    holder.expect("start")
    holder.finish()


@cell_for(["python", "go", "java"])
def waiter_that_is_too_slow_to_hold(cell):
    """It either starts or gives up its place, and does not block the queue."""
    holder = cell.hold(implementation="go")
    slow = cell.queue_up("chroot", implementation=cell.implementation, timeout_s=SHORT_S)
    fast = cell.queue_up()
    slow.link.delay_s = SHORT_S / 8
    slow.expect_nothing(for_s=SHORT_S)
    holder.finish()
    wait_until(lambda: "start" in slow.seen + fast.seen, "a waiter to start")


@every
def frozen_link(cell):
    """Rules 1, 2 and 6."""
    holder = cell.hold(timeout_s=SHORT_S)
    stops_before_the_successor(cell, holder, holder.link.freeze)


@every
def cut_link_with_a_shortened_timeout(cell):
    """Rules 1, 2 and 6: the client asks for 40 s, and is granted less."""
    holder = cell.hold(link=cell.link(timeout_s_max=SHORT_S))
    stops_before_the_successor(cell, holder, holder.link.cut)


@cell_for(["python", "go", "java", "rust", "cli"])
def server_without_a_quorum(cell):
    """Rule 1: like a deposed ZooKeeper leader, the link answers everything until a request needs a quorum."""
    cell.admin.ensure_path(cell.path)
    holder = cell.hold("chroot", timeout_s=SHORT_S)
    wait_until(lambda: cell.record().get("node"), "the record")
    # Quorate's sync and ping need a quorum. Only Java does not recognize Quorate through a chroot.
    on_quorate = {"java": MULTI, "rust": PING, "cli": PING}.get(cell.implementation, SYNC)
    holder.link.before_response(on_quorate if cell.servers.is_quorate else MULTI, holder.link.freeze)
    holder.expect("signal")


@every
def lost_heartbeat(cell):
    """Rule 1: a holder that reconnects in time keeps its lock beyond the first deadline."""
    holder = cell.hold(timeout_s=24)
    if cell.implementation in LIBRARIES:
        holder.link.lose_response(SYNC | MULTI)
        assert holder.link.has_lost.wait(LIMIT_S)
    holder.link.cut()
    holder.link.heal()
    holder.expect_nothing(for_s=17)
    holder.finish()
    check_history(cell, holder, "released")


@every
def expired_session(cell):
    """Rules 2, 5 and 6: the client's new session does not keep the lock."""
    rounds = 1 if cell.implementation == "cli" else 2
    holder = cell.hold(rounds=rounds)
    cell.servers.expire(holder.link)
    learns_of_its_loss(holder)
    holder = holder if rounds == 2 else cell.start()
    holder.expect("start")
    holder.finish()


@every
def deleted_znode(cell):
    """Rules 2, 5 and 6, also when the whole lock is deleted."""
    holder = cell.hold()
    deletion = cell.admin.transaction()
    for path in [*(f"{cell.path}/{it}" for it in cell.children()), cell.path]:
        deletion.delete(path)
    assert all(it is True for it in deletion.commit())
    learns_of_its_loss(holder)
    cell.hold().finish()


@cell_for(LIBRARIES)
def deleted_znode_behind_a_frozen_link(cell):
    """Rule 5: only the release can reveal this loss, and its first attempt fails with the connection."""
    holder = cell.hold()
    holder.link.freeze()
    cell.admin.delete(f"{cell.path}/{cell.children()[0]}")
    holder.tell("finish")
    wait_until(lambda: "end" in holder.seen, "the work to end")
    holder.link.cut()
    holder.link.heal()
    holder.expect("result lost")
    check_empty(cell)


@every
def deleted_companion(cell):
    """Rules 2, 5 and 9: kazoo no longer waits, so this is a loss."""
    holder = cell.hold()
    cell.admin.delete(f"{cell.path}/{cell.children()[1]}")
    learns_of_its_loss(holder)
    check_empty(cell)


@every
def lost_create_response(cell):
    """Rule 6: no orphan stays, and the token exceeds that of a holder that came and went meanwhile."""
    cell.hold(implementation="go").finish()
    other = cell.admin.create(f"{cell.path}/lock-", ephemeral=True, sequence=True)
    link = cell.link()
    link.lose_response(MULTI, containing=b"-lock-")
    holder = cell.start(link=link)
    assert link.has_lost.wait(LIMIT_S)
    cell.tokens.append(cell.admin.set(other, b"").mzxid)
    cell.admin.delete(other)
    link.heal()
    holder.expect("start")
    assert len(cell.children()) == 2
    holder.finish()
    assert not cell.children()


@cell_for(["python", "go", "java"])
def idle_lock(cell):
    """Rules 6 and 9 on a path that is created with its contender: after a lost response, and beside a plain lock."""
    cell.hold("idle").finish()
    cell.admin.delete(cell.path, recursive=True)
    link = cell.link()
    link.lose_response(MULTI, containing=b"-lock-")
    holder = cell.start("idle", link=link)
    assert link.has_lost.wait(LIMIT_S)
    link.heal()
    holder.expect("start")
    assert len(cell.children()) == 2
    plain = cell.admin.Lock(cell.path)
    assert not plain.acquire(blocking=False)
    successor = cell.queue_up("idle", implementation=cell.implementation)
    holder.finish()
    successor.expect("start")
    successor.finish()
    check_empty(cell)


@every
def lost_grant_and_release_responses(cell):
    """Rules 3 and 5: the result is a success, although the successor has replaced the record."""
    cell.admin.ensure_path(cell.path)
    link = cell.link()
    link.lose_response(MULTI, containing=b"recipe")
    holder = cell.start(link=link)
    assert link.has_lost.wait(LIMIT_S)
    link.heal()
    holder.expect("start")
    successor = cell.queue_up()
    link.lose_response(MULTI, containing=b"recipe")
    holder.tell("finish")
    assert link.has_lost.wait(LIMIT_S)
    successor.expect("start")
    successor.finish()
    link.heal()
    holder.expect("result ok")
    assert not cell.children()


@every
def exception(cell):
    """Rules 3 and 5. The work fails immediately, so the release may be the only write of the record."""
    holder = cell.start()
    holder.tell("fail")
    holder.expect("start")
    holder.expect("result failed")
    assert not cell.children()
    check_history(cell, holder, "failed")


@every
def revocation_with_a_slow_clean_up(cell):
    """Rules 2, 3 and 5."""
    holder = cell.hold()
    wait_until(lambda: cell.record().get("holderIdentity") == holder.identity, "the record")
    successor = cell.queue_up()
    holders = [(it["identity"], it["token"]) for it in cell.quorate("who") if it["state"] == "holds"]
    assert holders == [(holder.identity, holder.token)], holders
    cell.quorate("revoke", "--wait=0")
    holder.expect("signal", limit_s=PROMPT_S)
    successor.expect_nothing(for_s=2)
    holder.finish(stopped(cell))
    successor.expect("start", limit_s=PROMPT_S)
    check_history(cell, holder, "stepped_down")


@cell_for([*LIBRARIES, "rust"])
def ignored_signal_with_the_opt_out(cell):
    """Rules 4 and 5: the overrun is reported, the process lives, and the result does not wait for the network."""
    holder = cell.hold("tolerate", timeout_s=SHORT_S)
    holder.link.freeze()
    holder.expect("signal")
    wait_until(lambda: "still running" in holder.log.read_text(), "the report of the overrun")
    holder.finish("lost")
    assert holder.process.poll() is None


@every
def taken_lock(cell):
    """A contender that gives up leaves no znode, although its session lives."""
    holder = cell.hold(implementation="go")
    znodes = cell.children()
    for option in ("try", "wait"):
        cell.start(option).expect("result busy")
        wait_until(lambda: cell.children() == znodes, "the waiter's znode to be deleted")
    holder.finish()
    cell.hold("try").finish()


@every
def wait_limit_in_an_outage(cell):
    """Rule 8: an outage is not reported as a taken lock, and the call ends after one session timeout."""
    cell.admin.ensure_path(cell.path)
    link = cell.link()
    link.lose_response(MULTI, containing=b"-lock-")
    waiter = cell.start("wait", link=link, timeout_s=SHORT_S)
    assert link.has_lost.wait(LIMIT_S)
    waiter.expect_nothing(for_s=SHORT_S / 2)
    waiter.expect("result unavailable", limit_s=SHORT_S)


@cell_for(["python", "go", "java"])
def try_with_a_stale_list(cell):
    """A server that lags can list a holder that has left. Here it leaves while the list is in flight."""
    other = cell.admin.create(f"{cell.path}/lock-", ephemeral=True, sequence=True, makepath=True)
    link = cell.link()
    link.before_response(LIST, lambda: cell.admin.delete(other))
    cell.hold("try", link=link).finish()


@cell_for(LIBRARIES)
def waiter_that_gives_up_after_a_lost_response(cell):
    """The library deletes znodes whose names it never learnt. Their session is kept alive, so they cannot expire."""
    cell.hold(implementation="go")
    znodes = cell.children()
    link = cell.link()
    link.lose_response(MULTI, containing=b"-lock-")
    # On ZooKeeper, the first rounds may end before the session is confirmed, and create nothing.
    waiter = cell.start("wait", link=link, timeout_s=2 * SHORT_S, rounds=60)
    assert link.has_lost.wait(LIMIT_S)
    link.keep_session(proof := f"{cell.path}-session")
    while waiter.expect("result busy", "result unavailable") == "result busy":
        pass
    orphan = set(cell.children()) - set(znodes)
    assert len(orphan) == 2
    link.heal()
    wait_until(lambda: not orphan & set(cell.children()), "the orphan to be deleted")
    assert cell.admin.exists(proof), "the orphan has ended with its session"


@every
def waiter_whose_session_expires(cell):
    holder = cell.hold(implementation="go")
    waiter = cell.queue_up(implementation=cell.implementation)
    before = cell.contenders()
    cell.servers.expire(waiter.link)
    wait_until(lambda: len(now := cell.contenders()) == 2 and now != before, "the waiter to queue again")
    holder.finish()
    waiter.expect("start")
    waiter.finish()


@every
def step_down_and_shutdown(cell):
    """Rules 2, 3 and 6 for a leader."""
    leader = cell.hold("elect")
    standby = cell.queue_up("elect")
    cell.quorate("step-down", "--wait=0")
    leader.expect("signal", limit_s=PROMPT_S)
    leader.tell("finish")
    standby.expect("start")
    check_history(cell, leader, "stepped_down")
    wait_until(lambda: len(cell.contenders()) == 2, "the former leader to campaign again")
    standby.tell("finish")
    standby.expect("result ok")
    leader.expect("start")
    standby = cell.queue_up("elect")
    leader.shut_down()
    leader.expect("signal", limit_s=PROMPT_S)
    standby.expect_nothing(for_s=2)
    leader.finish()
    standby.expect("start", limit_s=PROMPT_S)
    assert "unhealthy" not in leader.seen


@cell_for([*LIBRARIES, "rust"])
def partitioned_leader(cell):
    """Rules 4 and 6: the health signal fails during an overrun, and the next term has a new session and token."""
    leader = cell.hold("elect", "tolerate", timeout_s=SHORT_S)
    leader.link.cut()
    leader.expect("signal")
    wait_until(lambda: "unhealthy" in leader.seen, "the health signal")
    check_empty(cell)
    leader.tell("finish")
    leader.link.heal()
    leader.expect("start")
    leader.tell("fail")
    leader.expect("result failed")


@cell_for(["java"])
def system_exit_with_a_shutdown_hook(cell):
    leader = cell.hold("elect")
    leader.tell("exit")
    leader.expect("exit")


@cell_for(["python", "go", "java"])
def other_recipes(cell):
    """Read locks, semaphores and data on the path are refused, and stay untouched."""
    cell.admin.create(cell.path, b"precious", makepath=True)
    cell.start().expect("result refused")
    cell.admin.set(cell.path, b"")
    cell.admin.create(f"{cell.path}/_c_0ab2aa34-7c3d-4c29-af09-78a84d5e9b36-__READ__", ephemeral=True, sequence=True)
    before = cell.admin.exists(cell.path)
    cell.start().expect("result refused")
    cell.admin.sync(cell.path)
    assert cell.admin.exists(cell.path) == before


@cell_for(["python", "go", "java"])
def lock_delay_of_another_contender(cell):
    """A holder is recorded before it works and stays recorded as lost, so that the next contender's delay applies."""
    cell.hold("delay", implementation="cli").finish()
    link = cell.link()
    link.lose_response(MULTI, containing=b"recipe")
    holder = cell.start(link=link)
    assert link.has_lost.wait(LIMIT_S)
    holder.expect_nothing(for_s=1)
    link.heal()
    holder.expect("start")
    cell.admin.delete(f"{cell.path}/{cell.children()[0]}")
    holder.expect("signal")
    holder.finish("lost")
    record = cell.record()
    assert record["hasLockDelay"] and not record["released"] and record["holderIdentity"] == holder.identity
    cell.queue_up("delay", implementation="cli").expect_nothing(for_s=2)


def take_turns(cell, contenders, rounds):
    """Lets each contender hold the lock `rounds` times. All are queued before the first one starts."""
    gate = cell.admin.create(f"{cell.path}/gate-lock-", ephemeral=True, sequence=True, makepath=True)
    pending = {}
    for implementation, options in contenders:
        holder = cell.queue_up(*options, implementation=implementation, rounds=rounds)
        pending[holder] = 1 if implementation == "cli" else rounds
    cell.admin.delete(gate)
    deadline = time.monotonic() + 2 * LIMIT_S
    while any(pending.values()):
        assert time.monotonic() < deadline, "the contenders did not finish"
        for holder in (it for it, left in pending.items() if left):
            try:
                event = holder.events.get(timeout=0.005)
            except queue.Empty:
                continue
            assert event == "start", f"{holder.identity}: {event}"
            holder.finish()
            pending[holder] -= 1
    cell.check()


@cell_for(["all"])
def one_lock_with_plain_curator(cell):
    """Rule 6 across languages."""
    take_turns(cell, [*((it, []) for it in IMPLEMENTATIONS), ("java", ["plain"])], rounds=10)


@cell_for(["all"])
def shared_job(cell):
    """Each implementation runs a period that all others then skip. When all queue for a period, exactly one runs it.

    The release's libraries and CLI take part too.
    """
    log = cell.witness.with_suffix(".periods")
    log.touch()
    drivers = [cell.start(implementation=it, rounds=0) for it in ("python", "go", "java", "rust")]
    drivers += [cell.start("released", implementation=it, rounds=0) for it in ("python", "go", "java")]
    binaries = [QUORATE, cell.released[1]]

    def fire(runners, path, seconds):
        """Starts one attempt in each driver and each binary, and returns the processes of the binaries."""
        for driver in (it for it in runners if it in drivers):
            driver.tell(f"period {path} {seconds}")
        words = ["lock", path, f"--every={seconds}s", "--server", ",".join(cell.servers.addresses)]
        words += ["--", "sh", "-c", 'echo "cli $QUORATE_PERIOD" >> "$0"', log]
        output, environment = cell.directory / "cli.log", ENVIRONMENT | {"TZ": "UTC"}
        return [spawn(cell.cleanup, [it, *words], output, env=environment) for it in runners if it in binaries]

    def runs(runners, processes):
        """Returns the period of each new run, once the runners have ended. Their results must agree with the log."""
        assert [it.wait(LIMIT_S) for it in processes] == [0] * len(processes)
        outcomes = ("job period ok ran", "job period ok skipped")
        results = {it.identity: it.expect(*outcomes) for it in runners if it in drivers}
        made = [it.split() for it in log.read_text().splitlines()]
        log.write_text("")
        assert [it for it in results if results[it].endswith("ran")] == [it for it, _ in made if it != "cli"], made
        return [period for _, period in made]

    # These periods last for years, so that none ends during the test. The short one begins within the long one.
    now, everyone = int(time.time()), [*drivers, *binaries]
    long_s, short_s = now * 3 // 4 // 86400 * 86400, now * 3 // 10 // 86400 * 86400 + 1
    for number, first in enumerate(everyone):
        # A new job each time, because a library stops waiting for the lock of a job that it calls often.
        path, others = f"{cell.path}/{number}", [it for it in everyone if it is not first]
        assert runs([first], fire([first], path, long_s)) == [time.strftime("%Y-%m-%d", time.gmtime(long_s))]
        assert runs(others, fire(others, path, long_s)) == []
        # Behind the gate, all runners have found the period due before any of them can run it.
        gate = cell.admin.create(f"{path}/lock/gate-lock-", ephemeral=True, sequence=True)
        processes = fire(everyone, path, short_s)
        wait_until(lambda at=path: len(cell.admin.get_children(f"{at}/lock")) == 1 + 2 * len(everyone), "all to queue")
        cell.admin.delete(gate)
        assert runs(everyone, processes) == [time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(3 * short_s))]


@cell_for(["all"])
def explicit_kazoo_naming(cell):
    first = cell.hold("kazoo", implementation="go")
    plain = cell.queue_up("plain", implementation="python")
    plain.expect_nothing(for_s=1)
    waiters = [plain, *(cell.queue_up("kazoo", implementation=it) for it in IMPLEMENTATIONS)]
    first.finish()
    for waiter in waiters:
        waiter.expect("start")
        waiter.finish()


@cell_for(["python"])
def plain_kazoo_fails(cell):
    """The suite can fail: kazoo's own lock sends no stop signal, and the flock detects the overlap."""
    holder = cell.hold("plain", timeout_s=SHORT_S)
    successor = cell.queue_up()
    holder.link.freeze()
    try:
        successor.expect("start")
    except Overlap:
        assert "signal" not in holder.seen
    else:
        raise AssertionError("the flock did not detect the overlap")


def leader_kill(cell, barrier):
    """Rules 1, 5 and 6: the holder keeps its lock beyond the deadline that was in force when the leader died."""
    try:
        holder = cell.hold(timeout_s=30)
        successor = cell.queue_up()
    except BaseException:
        barrier.abort()
        raise
    barrier.wait()
    holder.expect_nothing(for_s=21)
    holder.finish()
    successor.expect("start")
