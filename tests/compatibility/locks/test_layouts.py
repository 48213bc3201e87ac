"""Checks `quorate who`, `step-down`, `revoke` and `sessions close` against the real Curator, kazoo and Kafka.

Each library reports which of its clients hold a lock, and `who PATH`, the tree walk and the server's index must all
agree with it. A failed check does not stop the others, and the logs of a failed run are kept.

Requires a JDK, Debian's libcurator-recipes-java and `pip install kazoo`, which .ci/setup installs. --kafka also
requires Maven, and --screenshot requires Chromium and `pip install playwright`. All servers listen on 127.0.0.1.
"""

import contextlib
import json
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError
from run import PARSER

from tests.support.fixtures import suite_options
from tests.support.product import QUORATE, USER_ENVIRONMENT, serve, spawn

HERE = Path(__file__).resolve().parent
JARS = "zookeeper zookeeper-jute curator-client curator-framework curator-recipes guava slf4j-api slf4j-nop"
JAVA = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
WAIT_SECONDS = 90
# Longer than any wait, so that session expiry cannot make a check pass.
SESSION_MS = 600_000
EXIT_REFUSED = 7

Row = dict[str, Any]


def equal(actual: object, expected: object, what: str) -> None:
    if actual != expected:
        raise AssertionError(f"{what}:\n  expected {expected}\n  actual   {actual}")


def until(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(0.02)


class Library:
    """A process that runs contenders of one library. Contenders.java describes its input and output."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        self.events: dict[tuple[str, str], str] = {}
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            name, event, *value = line.split()
            self.events[name, event] = "".join(value)

    def wait(self, name: str, event: str) -> str:
        until(lambda: (name, event) in self.events or self.process.poll() is not None, f"the event '{name} {event}'")
        assert (name, event) in self.events, f"the process of {name} exited with {self.process.returncode}"
        return self.events[name, event]

    def start(self, name: str, recipe: str, path: str) -> int:
        """Starts a contender and returns its session ID."""
        print(name, recipe, path, file=self.process.stdin, flush=True)
        return int(self.wait(name, "ticket").split("-")[0], 16)


class Scene:
    """One server and its clients."""

    def __init__(self, directory: Path, port: int, cleanup: contextlib.ExitStack) -> None:
        self.directory, self.port, self.cleanup = directory, port, cleanup
        self.server, self.data = f"127.0.0.1:{port}", str(directory / "data")
        self.sessions: dict[str, int] = {}
        self.paths: set[str] = set()
        self.brokers: dict[int, subprocess.Popen[str]] = {}
        settings = [f"clientPort={port}", f"admin.serverPort={port + 1}", f"etcdPort={port + 2}"]
        settings += ["clientPortAddress=127.0.0.1", "admin.serverAddress=127.0.0.1"]
        settings += [f"maxSessionTimeout={SESSION_MS}", "4lw.commands.whitelist=srvr,cons"]
        server = serve(cleanup, Path(self.data), settings)
        jars = ":".join(f"/usr/share/java/{jar}.jar" for jar in JARS.split())
        subprocess.run(["javac", "-nowarn", "-cp", jars, "-d", directory, HERE / "Contenders.java"], check=True)
        self.commands = {
            "curator": [*JAVA, "-cp", f"{jars}:{directory}", "Contenders"],
            "kazoo": [sys.executable, str(HERE / "contenders.py")],
        }
        # The data directory identifies this server, so the checks cannot reach another one that has taken the port.
        until(
            lambda: server.poll() is not None or self.run("who", "--admin", self.data).returncode == 0,
            "the server's admin port",
        )
        assert server.poll() is None, f"the server exited with {server.returncode}; if its ports are taken, pass --port"
        self.observer = KazooClient(self.server, timeout=SESSION_MS / 1000)
        self.observer.start(timeout=WAIT_SECONDS)
        cleanup.callback(self.observer.stop)
        self.curator, self.kazoo = self.library("curator"), self.library("kazoo")

    def spawn(self, name: str, command: list[str], **options: Any) -> subprocess.Popen[str]:
        return spawn(self.cleanup, command, self.directory / f"{name}.log", stdin=subprocess.PIPE, **options)

    def library(self, name: str) -> Library:
        return Library(self.spawn(name, [*self.commands[name], self.server, str(SESSION_MS)], stdout=subprocess.PIPE))

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [QUORATE, *arguments, "--server", self.server]
        return subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS, check=False)

    def quorate(self, *arguments: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        result = self.run(*arguments)
        equal(result.returncode, code, f"exit code of quorate {' '.join(arguments)}\n{result.stdout}{result.stderr}")
        return result

    def who(self, *arguments: str) -> list[Row]:
        return json.loads(self.quorate("who", *arguments, "-o", "json").stdout)

    def history(self, path: str) -> list[Row]:
        return self.who(path, "--history", "--admin", self.data)

    def znodes(self, path: str) -> dict[str, Any]:
        """Returns the data and the stat of each znode in a subtree."""
        try:
            found, children = {path: self.observer.get(path)}, self.observer.get_children(path)
        except NoNodeError:
            return {}
        for child in children:
            found |= self.znodes(f"{path}/{child}")
        return found

    def owners(self, path: str) -> set[int]:
        return {stat.ephemeralOwner % 2**64 for _, stat in self.znodes(path).values()} - {0}

    def hold(self, library: Library, name: str, recipe: str, path: str) -> None:
        self.sessions[name] = library.start(name, recipe, path)
        library.wait(name, "holds")

    def queue(self, library: Library, name: str, recipe: str, path: str, below: str = "") -> None:
        """Starts a contender that has to wait. Returns once it has a znode below `below`, by default its lock."""
        session = self.sessions[name] = library.start(name, recipe, path)
        until(lambda: session in self.owners(below or path), f"the znode of {name}")

    def views(self, path: str, kind: str) -> dict[str, list[Row]]:
        """Returns the rows of one lock according to each form of `who`."""
        self.paths.add(path)
        views = {f"who {path}": self.who(path)}
        for name, arguments in [("who", []), ("who --admin", ["--admin", self.data])]:
            views[name] = [row for row in self.who(*arguments) if row["path"] == path]
            equal({row["kind"] for row in views[name]}, {kind}, f"type of {path} in `{name}`")
        return views

    def expect(self, path: str, kind: str, holders: list[str], waiters: list[str], named: bool = True) -> None:
        """Checks the contenders of a lock. Unless they are `named`, the identity is the data of their znode."""
        holding = {name for it in (self.curator, self.kazoo) for name, event in list(it.events) if event == "holds"}
        equal(holding & set(waiters), set(), "waiters to which their library has granted the lock")
        expected = [("holds", name) for name in holders] + [("waits", name) for name in waiters]
        names = {session: name for name, session in self.sessions.items()}
        for view, rows in self.views(path, kind).items():
            actual = [(row["state"], names.get(int(row["session"], 16))) for row in rows]
            equal(actual, expected, f"contenders of {path} in `{view}`")
            for row, (_, name) in zip(rows, expected, strict=True):
                data, stat = self.observer.get(row["znode"])
                equal(stat.ephemeralOwner % 2**64, self.sessions[name], f"owner of {row['znode']} in `{view}`")
                equal(row["identity"], name if named else data.decode(), f"identity of {name} in `{view}`")

    def expect_refusal(self, path: str) -> None:
        """Checks that requests to the holder are refused, and that no znode changes."""
        before = self.znodes(path)
        for verb in ("step-down", "revoke"):
            result = self.quorate(verb, path, "--wait", "0", code=EXIT_REFUSED)
            assert path in result.stderr, f"the error of {verb} does not name {path}: {result.stderr}"
            equal(self.znodes(path), before, f"znodes after {verb}")


# ---- Curator ---------------------------------------------------------------------------------------------------------


def curator_mutex_has_a_holder_and_a_waiter(scene: Scene) -> None:
    path = "/curator/mutex"
    scene.hold(scene.curator, "mutex-1", "mutex", path)
    scene.queue(scene.curator, "mutex-2", "mutex", path)
    scene.expect(path, "lock", ["mutex-1"], ["mutex-2"], named=False)


def curator_readers_share_a_lock_until_a_writer_queues(scene: Scene) -> None:
    path = "/curator/read-write"
    scene.hold(scene.curator, "reader-1", "read", path)
    scene.hold(scene.curator, "reader-2", "read", path)
    scene.queue(scene.curator, "writer-1", "write", path)
    scene.queue(scene.curator, "reader-3", "read", path)
    scene.expect(path, "read_write_lock", ["reader-1", "reader-2"], ["writer-1", "reader-3"])


def curator_semaphore_counts_an_ungranted_lease_as_waiting(scene: Scene) -> None:
    path = "/curator/semaphore"
    scene.hold(scene.curator, "lease-1", "semaphore", path)
    scene.hold(scene.curator, "lease-2", "semaphore", path)
    # The first waiter has a lease znode like a holder's. The second is queued for the semaphore's internal mutex.
    scene.queue(scene.curator, "lease-3", "semaphore", path, below=f"{path}/leases")
    scene.queue(scene.curator, "lease-4", "semaphore", path)
    scene.expect(path, "semaphore", ["lease-1", "lease-2"], ["lease-3", "lease-4"], named=False)


def curator_leader_latch_is_an_election_that_refuses_requests(scene: Scene) -> None:
    path = "/curator/latch"
    scene.hold(scene.curator, "indexer-1", "latch", path)
    scene.queue(scene.curator, "indexer-2", "latch", path)
    scene.expect(path, "election", ["indexer-1"], ["indexer-2"])
    scene.expect_refusal(path)


def curator_leader_selector_refuses_requests_and_keeps_its_id(scene: Scene) -> None:
    path = "/curator/selector"
    scene.hold(scene.curator, "scheduler-1", "selector", path)
    scene.queue(scene.curator, "scheduler-2", "selector", path)
    scene.expect_refusal(path)
    # A LeaderSelector has the znode names of a mutex.
    scene.expect(path, "lock", ["scheduler-1"], ["scheduler-2"])


def curator_revocable_mutex_is_released_on_request(scene: Scene) -> None:
    path = "/curator/revocable"
    scene.hold(scene.curator, "revocable-1", "revocable", path)
    scene.queue(scene.curator, "revocable-2", "revocable", path)
    scene.expect(path, "lock", ["revocable-1"], ["revocable-2"], named=False)
    scene.quorate("revoke", path)
    scene.curator.wait("revocable-1", "released")
    scene.curator.wait("revocable-2", "holds")
    scene.expect(path, "lock", ["revocable-2"], [], named=False)
    # Curator stores no identity in the znode of a revocable lock.
    tenures = [(int(row["session"], 16), row["cause"]) for row in scene.history(path)]
    expected = [(scene.sessions["revocable-1"], "stepped_down"), (scene.sessions["revocable-2"], None)]
    equal(tenures, expected, f"history of {path}")


# ---- kazoo -----------------------------------------------------------------------------------------------------------


def kazoo_lock_refuses_requests(scene: Scene) -> None:
    path = "/kazoo/payout"
    scene.hold(scene.kazoo, "worker-1", "lock", path)
    scene.queue(scene.kazoo, "worker-2", "lock", path)
    scene.expect(path, "lock", ["worker-1"], ["worker-2"])
    scene.expect_refusal(path)


def kazoo_election_refuses_requests(scene: Scene) -> None:
    path = "/kazoo/election"
    scene.hold(scene.kazoo, "billing-1", "election", path)
    scene.queue(scene.kazoo, "billing-2", "election", path)
    # An Election has the znode names of a Lock.
    scene.expect(path, "lock", ["billing-1"], ["billing-2"])
    scene.expect_refusal(path)


def kazoo_semaphore_includes_the_waiter_in_its_sibling_znode(scene: Scene) -> None:
    path = "/kazoo/semaphore"
    scene.hold(scene.kazoo, "crawler-1", "semaphore", path)
    scene.hold(scene.kazoo, "crawler-2", "semaphore", path)
    scene.queue(scene.kazoo, "crawler-3", "semaphore", path, below=f"{path}-__lock__")
    # kazoo 2.11 stores the waiter's name as Python's representation of bytes: b'crawler-3'.
    scene.expect(path, "semaphore", ["crawler-1", "crawler-2"], ["crawler-3"], named=False)


def plain_contenders_wait_behind_a_default_name(scene: Scene) -> None:
    for verb, kind, library, recipe in [
        ("lock", "lock", scene.kazoo, "lock"),
        ("elect", "election", scene.kazoo, "election"),
        ("elect", "election", scene.curator, "latch"),
    ]:
        path, ours, theirs = f"/default/{recipe}", f"new-{recipe}", f"old-{recipe}"
        options = [f"--id={ours}", f"--session-timeout={SESSION_MS}ms", "--server", scene.server]
        holder = scene.spawn(ours, [QUORATE, verb, path, *options])
        until(lambda path=path: scene.owners(path) and b"-lock-" in scene.observer.get(path)[0], f"the grant to {ours}")
        (scene.sessions[ours],) = scene.owners(path)
        scene.queue(library, theirs, recipe, path)
        scene.expect(path, kind, [ours], [theirs])
        # A paused holder cannot delete its companion itself.
        holder.send_signal(signal.SIGSTOP)
        scene.quorate("revoke", path, "--force", "--yes")
        equal(set(scene.owners(path)), {scene.sessions[theirs]}, "owners after a forced revocation")
        library.wait(theirs, "holds")
        holder.kill()
        holder.wait(WAIT_SECONDS)


def kazoo_and_quorate_both_hold_a_lock_with_different_naming(scene: Scene) -> None:
    path = "/mixed/backup"
    # Quorate waits for kazoo's znodes, but kazoo ignores Curator's names, so Quorate has to be first.
    command = [QUORATE, "lock", path, "--id=cron-1", f"--session-timeout={SESSION_MS}ms", "--server", scene.server]
    holder = scene.spawn("lock", [*command, "--naming=curator"])
    until(lambda: scene.owners(path) and scene.observer.get(path)[0], "the grant to cron-1")
    (scene.sessions["cron-1"],) = scene.owners(path)
    scene.hold(scene.kazoo, "cron-2", "lock", path)
    scene.expect(path, "lock", ["cron-1", "cron-2"], [])
    equal(holder.poll(), None, "exit code of quorate lock")
    for arguments in [[path], [], ["--admin", scene.data]]:
        assert path in scene.quorate("who", *arguments).stderr, f"who {arguments} does not warn of the two holders"
    holder.terminate()
    holder.wait(WAIT_SECONDS)
    scene.expect(path, "lock", ["cron-2"], [])


# ---- Session tickets -------------------------------------------------------------------------------------------------


def close_by_ticket(scene: Scene, library: str, survivor: Library, recipe: str, kind: str) -> None:
    path, victim = f"/{library}/failover", scene.library(library)
    first, second = f"{library}-1", f"{library}-2"
    scene.hold(victim, first, recipe, path)
    scene.queue(survivor, second, recipe, path)
    ticket = scene.directory / f"{library}.ticket"
    ticket.write_text(victim.wait(first, "ticket") + "\n")
    victim.process.kill()
    victim.process.wait()
    scene.expect(path, kind, [first], [second])
    result = json.loads(scene.quorate("sessions", "close", "--ticket-file", str(ticket), "-o", "json").stdout)
    equal((int(result["session"], 16), result["closed"]), (scene.sessions[first], True), "result of sessions close")
    assert not ticket.exists(), "sessions close did not remove the ticket file"
    survivor.wait(second, "holds")
    scene.expect(path, kind, [second], [])
    tenures = [(row["identity"], row["cause"]) for row in scene.history(path)]
    equal(tenures, [(first, "session_closed"), (second, None)], f"history of {path}")


def a_ticket_from_kazoo_closes_the_session(scene: Scene) -> None:
    close_by_ticket(scene, "kazoo", scene.kazoo, "lock", "lock")


def a_ticket_from_java_closes_the_session(scene: Scene) -> None:
    close_by_ticket(scene, "curator", scene.curator, "latch", "election")


# ---- Kafka -----------------------------------------------------------------------------------------------------------


def start_broker(scene: Scene, number: int, classpath: str) -> None:
    settings = {
        "broker.id": number,
        "listeners": f"PLAINTEXT://127.0.0.1:{scene.port + 2 + number}",
        "log.dirs": scene.directory / f"kafka-{number}",
        # The log cleaner allocates 128 MiB.
        "log.cleaner.enable": "false",
        "zookeeper.connect": scene.server,
        "zookeeper.session.timeout.ms": 12_000,
        "zookeeper.connection.timeout.ms": WAIT_SECONDS * 1000,
    }
    file = scene.directory / f"kafka-{number}.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    broker = scene.spawn(f"kafka-{number}", [*JAVA, "-cp", classpath, "kafka.Kafka", str(file)])
    scene.brokers[number], path = broker, f"/brokers/ids/{number}"
    until(lambda: scene.owners(path) or broker.poll() is not None, f"the registration of broker {number}")
    equal(broker.poll(), None, f"exit code of broker {number}")
    (scene.sessions[f"broker {number}"],) = scene.owners(path)


def expect_controller(scene: Scene, name: str, standbys: list[str]) -> None:
    def summary(rows: list[Row]) -> list[tuple[str, str, int]]:
        return [(row["state"], row["identity"], int(row["session"], 16)) for row in rows]

    until(lambda: scene.owners("/controller") == {scene.sessions[name]}, f"{name} to become the controller")
    holder = [("holds", name, scene.sessions[name])]
    watchers = [("watches", "", scene.sessions[standby]) for standby in standbys]
    # A broker sets its watch after it has registered, and only the server knows when.
    until(lambda: summary(scene.who("/controller", "--admin", scene.data)) == holder + watchers, f"watchers {standbys}")
    for view, rows in scene.views("/controller", "election").items():
        equal(summary(rows), holder + (watchers if "--admin" in view else []), f"/controller in `{view}`")


def kafka_controller_is_shown_with_its_standby(scene: Scene) -> None:
    file = scene.directory / "kafka.classpath"
    maven = ["mvn", "-q", "-B", "-f", str(HERE / "pom.xml"), "dependency:build-classpath", f"-Dmdep.outputFile={file}"]
    equal(scene.spawn("maven", maven, env=USER_ENVIRONMENT).wait(), 0, "exit code of Maven")
    classpath = f"{file.read_text().strip()}:/usr/share/java/slf4j-simple.jar"
    start_broker(scene, 1, classpath)
    until(lambda: scene.owners("/controller"), "the first controller")
    start_broker(scene, 2, classpath)
    expect_controller(scene, "broker 1", ["broker 2"])
    scene.expect_refusal("/controller")


def kafka_history_shows_the_handover_after_the_controller_is_killed(scene: Scene) -> None:
    scene.brokers[1].kill()
    expect_controller(scene, "broker 2", [])
    tenures = scene.history("/controller")
    summary = [(row["identity"], row["cause"]) for row in tenures]
    equal(summary, [("broker 1", "session_expired"), ("broker 2", None)], "history of /controller")
    first, second = tenures
    assert first["last_heard"] < first["until"] <= second["since"], f"the times are out of order: {tenures}"


# ---- The whole scene -------------------------------------------------------------------------------------------------


def no_other_znodes_are_listed_as_locks(scene: Scene) -> None:
    for arguments in [[], ["--admin", scene.data]]:
        equal({row["path"] for row in scene.who(*arguments)}, scene.paths, f"locks in who {arguments}")


def save_screenshot(scene: Scene, file: Path) -> None:
    # Only --screenshot requires Playwright.
    from playwright.sync_api import expect, sync_playwright

    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        page = browser.new_page(color_scheme="light", viewport={"width": 1280, "height": 500})
        key = (Path(scene.data) / "admin-access").read_text().split()[1]
        page.goto(f"http://127.0.0.1:{scene.port + 1}/console/login?key={key}&next=locks")
        for text in [*scene.paths, "broker 1", "indexer-1", "worker-1"]:
            expect(page.locator("main")).to_contain_text(text, timeout=WAIT_SECONDS * 1000)
        page.screenshot(path=file, full_page=True)


@pytest.fixture(scope="module")
def scene(pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    directory = tmp_path_factory.mktemp("locks")
    print(f"logs, kept if the run fails: {directory}")
    with contextlib.ExitStack() as cleanup:
        yield Scene(directory, suite_options(pytestconfig, PARSER).port, cleanup)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    options = suite_options(metafunc.config, PARSER)

    def the_console_lists_every_library(scene: Scene) -> None:
        save_screenshot(scene, options.screenshot)

    # The screenshot shows the locks of the checks before it.
    checks: list[Callable[[Scene], None]] = [
        curator_mutex_has_a_holder_and_a_waiter,
        curator_readers_share_a_lock_until_a_writer_queues,
        curator_leader_latch_is_an_election_that_refuses_requests,
        kazoo_lock_refuses_requests,
    ]
    if options.kafka or options.screenshot:
        checks.append(kafka_controller_is_shown_with_its_standby)
        if options.screenshot:
            checks.append(the_console_lists_every_library)
        checks.append(kafka_history_shows_the_handover_after_the_controller_is_killed)
    checks += [
        curator_semaphore_counts_an_ungranted_lease_as_waiting,
        curator_leader_selector_refuses_requests_and_keeps_its_id,
        curator_revocable_mutex_is_released_on_request,
        kazoo_election_refuses_requests,
        kazoo_semaphore_includes_the_waiter_in_its_sibling_znode,
        plain_contenders_wait_behind_a_default_name,
        kazoo_and_quorate_both_hold_a_lock_with_different_naming,
        a_ticket_from_kazoo_closes_the_session,
        a_ticket_from_java_closes_the_session,
        no_other_znodes_are_listed_as_locks,
    ]
    metafunc.parametrize("check", checks)


def test_layout(check: Callable[[Scene], None], scene: Scene) -> None:
    check(scene)
