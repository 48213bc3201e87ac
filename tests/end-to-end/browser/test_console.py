"""Tests the web console in Chromium, on three servers with kazoo, Curator, etcd and Quorate lock contenders.

Requires Debian's chromium and libcurator-recipes-java, and `pip install playwright kazoo`.
The servers listen on 127.0.37.1 to 127.0.37.3.
"""

import base64
import contextlib
import hashlib
import json
import os
import re
import shutil
import subprocess
import tempfile
import threading
import time
import urllib.request
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from playwright.sync_api import expect, sync_playwright
from run import PARSER

from tests.support.fixtures import suite_options
from tests.support.product import ENVIRONMENT, QUORATE, serve, spawn

HOSTS = {number: f"127.0.37.{number}" for number in (1, 2, 3)}
SERVERS = ",".join(f"{host}:2181" for host in HOSTS.values())
JARS = "zookeeper zookeeper-jute zookeeper-recipes-election zookeeper-recipes-lock curator-client curator-framework"
JARS += " curator-recipes guava slf4j-api slf4j-nop"
ODD = '/odd/<img src=x onerror=alert(1)> & "%2F#?\u202eü'
VIEWS = {
    "ensemble": "",
    "locks": "locks",
    "lock": "lock?path=/locks/payout",
    "election": "lock?path=/leader/search",
    "history": "lock-history",
    "tree": "tree?path=/app/config",
    "sessions": "sessions",
    "live": "live",
    "changes": "changes?path=/app",
    "contexts": "ensembles",
}


class Scene:
    """The servers and their clients."""

    def __init__(self, folder, ending):
        self.folder, self.ending, self.servers = Path(folder), ending, {}
        (self.folder / "contexts.toml").write_text(
            f'[here]\nserver = "{SERVERS}"\n[away]\nserver = "127.0.37.9:2181"\n'
        )
        for number in HOSTS:
            self.start(number)
        self.zk = self.kazoo()

    def spawn(self, *command, **options):
        return spawn(self.ending, command, self.folder / "clients.log", **options)

    def start(self, number):
        digest = base64.b64encode(hashlib.sha1(b"super:secret").digest()).decode()
        settings = [f"server.{n}={host}:2888:3888;{host}:2181" for n, host in HOSTS.items()]
        settings += ["initLimit=10", "syncLimit=5", f"admin.serverAddress={HOSTS[number]}", "etcdPort=2379"]
        settings += [f"etcdPortAddress={HOSTS[number]}", f"DigestAuthenticationProvider.superDigest=super:{digest}"]
        variables = ENVIRONMENT | {"QUORATE_CONTEXTS": f"{self.folder}/contexts.toml"}
        self.servers[number] = serve(self.ending, self.folder / f"{number}", settings, number, env=variables)

    def kazoo(self):
        client = KazooClient(SERVERS, timeout=30)
        client.start(timeout=60)
        self.ending.callback(client.stop)
        return client

    def contend(self, client, path, name):
        """Returns once it stands in line."""
        lock = client.Lock(path, name)

        def acquire():
            with contextlib.suppress(KazooException):
                lock.acquire()

        threading.Thread(target=acquire, daemon=True).start()
        while name not in self.zk.Lock(path).contenders():
            time.sleep(0.02)

    def hold(self, verb, path, name, *more):
        return self.spawn(QUORATE, verb, path, "--id", name, "-s", SERVERS, *more, stdout=subprocess.PIPE)

    def upgrade_badly(self) -> None:
        """Leaves /leader/search with a planned hand-over, a failure, a kill and a penalized candidate."""

        def candidate(name: str, rank: str, *more: str) -> subprocess.Popen:
            return self.hold("elect", "/leader/search", name, "--rank", rank, "--rank-delay", "1s", *more)

        leader = candidate("search-1", "1.4", "--value", "10.0.0.7:9200")
        for name, script in [("search-2", "sleep 1; exit 3"), ("search-3", "sleep 1; kill -9 $$")]:
            leader.stdout.readline()
            candidate(name, "1.5", "--", "sh", "-c", script).wait()
        leader.stdout.readline()
        candidate("search-2", "1.5")
        candidate("search-4", "1.3")

    def curator(self):
        jars = ":".join(f"/usr/share/java/{jar}.jar" for jar in JARS.split())
        source = Path(__file__).parents[2] / "compatibility/recipes/java/Contender.java"
        subprocess.run(["javac", "-nowarn", "-cp", jars, "-d", self.folder, source], check=True)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        java = self.spawn("java", "-cp", f"{jars}:{self.folder}", "Contender", SERVERS, **pipes)
        for name, recipe, path in [
            ("indexer-1", "latch", "/leader/indexer"),
            ("export-1", "semaphore-mutex", "/locks/export"),
        ]:
            folder = tempfile.mkdtemp(dir=self.folder)
            print(
                f"{name} open curator-{recipe} {path} {folder} alone 30000\n{name} acquire", file=java.stdin, flush=True
            )
            assert [java.stdout.readline().split()[1] for _ in range(2)] == ["opened", "entered"]

    def etcd(self, call, **request):
        with urllib.request.urlopen(f"http://{HOSTS[1]}:2379/v3/{call}", json.dumps(request).encode(), 20) as answer:
            return json.load(answer)

    def plant(self, parent, count, name="child-{:07}", **kind):
        self.zk.ensure_path(parent)
        for first in range(0, count, 2000):
            creates = self.zk.transaction()
            for number in range(first, min(count, first + 2000)):
                creates.create(f"{parent}/{name.format(number)}", **kind)
            creates.commit()

    def fill(self):
        self.zk.create("/app/config", b'{"pool":16,"regions":["eu-1","us-2"],"retry":{"times":3}}', makepath=True)
        for name, data in [
            ("database", b"postgres://db:5432/app"),
            ("features", b"checkout=on"),
            ("logo", bytes(range(256))),
        ]:
            self.zk.create(f"/app/config/{name}", data)
        self.zk.set("/app/config/features", b"checkout=off")
        self.zk.create("/app/routes/eu/primary", makepath=True)
        self.zk.delete("/app/routes", recursive=True)
        self.zk.get("/app/config", watch=lambda _: None)
        self.zk.create(ODD, b"</pre><script>alert(1)</script>", makepath=True)
        self.zk.create("/odd/large", bytes(1_000_000))
        self.plant("/many", 250)
        self.leader = self.hold("elect", "/leader/billing", "billing-1")
        self.leader.stdout.readline()
        self.hold("elect", "/leader/billing", "billing-2")
        # Unlike a candidate, this holder exits if a stall costs it the lease.
        self.hold("lock", "/locks/backup", "cron-1", "--session-timeout", "30s").stdout.readline()
        for name in ("download-1", "download-2", "download-3", "download-4"):
            self.hold("lock", "/limits/downloads", name, "--limit", "2")
        workers = {name: self.kazoo() for name in ("worker-1", "worker-2", "worker-3")}
        for number, path in [(1, "payout"), (2, "ledger"), (2, "payout"), (1, "ledger"), (3, "payout")]:
            self.contend(workers[f"worker-{number}"], f"/locks/{path}", f"worker-{number}")
        self.curator()
        lease = self.etcd("lease/grant", TTL=900)["ID"]
        name, value = (base64.b64encode(it).decode() for it in (b"scheduler", b"scheduler-1"))
        self.etcd("election/campaign", name=name, lease=lease, value=value)


def address(view, server=1):
    return f"http://{HOSTS[server]}:8080/console/{view}"


def follow_login_link(page, scene):
    key = subprocess.check_output([QUORATE, "admin-key", scene.folder / "1"], env=ENVIRONMENT, text=True)
    page.goto(address(f"login?key={key.strip()}"))


def press(page, name):
    page.get_by_role("link", name=name, exact=True).or_(page.get_by_role("button", name=name, exact=True)).first.click()
    # Rows do not change under the pointer.
    page.mouse.move(0, 0)


def shows(page, text):
    expect(page.locator("main")).to_contain_text(text)


def confirm(page, done):
    page.locator("button.primary").click()
    page.mouse.move(0, 0)
    shows(page, done)


def look_at_the_counters(page):
    """The landing page and Sessions include etcd's keys and clients, and no figure wraps away from its unit."""
    watch = json.dumps({"create_request": {"key": "YQ=="}}).encode()
    with urllib.request.urlopen(f"http://{HOSTS[2]}:2379/v3/watch", watch, 20) as stream:
        stream.readline()
        page.goto(address(""))
        for name in ["etcd keys", "etcd leases", "etcd connections"]:
            expect(page.locator(".figures div", has_text=name).locator("dd")).to_have_text("1")
        shows(page, "to 3: ")
        heights = page.locator(".servers tbody tr").evaluate_all("rows => rows.map(row => row.offsetHeight)")
        assert max(heights) < 65, f"a server takes more than two lines: {heights}"
        page.goto(address("sessions"))
        expect(page.locator('td[data-h="Connections"], td[data-h="Connections"] + td')).to_have_text(["1", "1"])


def look(page, scene):
    page.goto(address("tree"))
    shows(page, "requires a login")
    follow_login_link(page, scene)
    page.goto(f"http://{HOSTS[1]}:8080/")
    shows(page, "all servers responding")
    page.keyboard.press("Tab")
    page.keyboard.press("Tab")
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    for text in ["billing-1", "cron-1", "indexer-1", "semaphore", "etcd:scheduler", "scheduler-1", "Cycle detected"]:
        shows(page, text)
    shows(page, "worker-2 waits for /locks/payout, which worker-1 holds")
    shows(page, "semaphore, 2 of 2 held")
    expect(page.locator("main")).not_to_contain_text("/limits/downloads/locks")
    scene.upgrade_badly()
    page.goto(address("lock?path=/leader/search"))
    for text in ["rank 1.4", "10.0.0.7:9200", "penalized", "search-2 with rank 1.5", "killed by signal 9"]:
        shows(page, text)
    expect(page.locator(".timeline g.failed")).to_have_count(2)
    page.set_viewport_size({"width": 1366, "height": 768})
    for view in ["lock?path=/leader/search", "lock-history"]:
        page.goto(address(view))
        heights = page.locator(".history tbody tr").evaluate_all("rows => rows.map(row => row.offsetHeight)")
        assert max(heights) < 45, f"a row of {view} wraps: {heights}"
    look_at_the_counters(page)
    page.goto(address("tree?path=/odd"))
    page.get_by_role("link", name="<img src=x").click()
    shows(page, "</pre><script>alert(1)</script>")
    page.goto(address("tree?path=/odd/large"))
    shows(page, "Showing the first 8.0 KiB of 976.6 KiB")
    page.keyboard.press("/")
    page.keyboard.type("/many/\n")
    press(page, "Next 100")
    shows(page, "child-0000100")
    page.goto(address("search?text=POSTGRES&data"))
    shows(page, "/app/config/database")
    page.goto(address("tree?path=/app/config"))
    shows(page, "data, one-time")
    page.goto(address("changes?path=/app&kind=created"))
    scene.zk.create("/app/meanwhile")
    shows(page, "/app/meanwhile")
    page.goto(address("ensembles"))
    shows(page, "3 of 3 serving")
    shows(page, "0 of 1 serving")


def change_the_tree(page, scene):
    press(page, "Log out")
    page.goto(address("act?do=create&path=/app"))
    page.get_by_label("User").fill("super")
    page.get_by_label("Password").fill("wrong")
    confirm(page, "is wrong")
    page.get_by_label("Password").fill("secret")
    confirm(page, "New child of /app")
    page.get_by_label("Name").fill("new")
    page.get_by_role("textbox", name="Data").fill("\none\ntwo")
    confirm(page, "Created.")
    press(page, "Edit")
    confirm(page, "Saved.")
    scene.zk.sync("/")
    assert scene.zk.get("/app/new")[0] == b"\none\ntwo"
    press(page, "Edit")
    scene.zk.set("/app/new", b"theirs")
    confirm(page, "Another client changed this znode")
    page.goto(address("tree?path=/app"))
    with page.expect_download() as download:
        press(page, "Export")
    press(page, "Import")
    page.get_by_label("Export file").set_input_files(download.value.path())
    expect(page.get_by_label("Or paste its contents")).to_have_value(re.compile("quorate_tree"))
    page.get_by_label("Destination path").fill("/copy")
    confirm(page, "Imported")
    scene.zk.sync("/")
    assert scene.zk.get("/copy/config/logo")[0] == bytes(range(256))
    press(page, "Delete")
    shows(page, "7 znodes")
    confirm(page, "Deleted.")
    scene.zk.sync("/")
    assert scene.zk.exists("/copy") is None


def change_who_holds(page, scene):
    holder = page.locator("table").first
    page.goto(address("lock?path=/leader/billing"))
    press(page, "Step down")
    confirm(page, "Request sent.")
    expect(holder).to_contain_text("billing-2")
    page.goto(address("lock?path=/locks/backup"))
    press(page, "Revoke")
    confirm(page, "Request sent.")
    shows(page, "Held byNo holder.")
    scene.hold("lock", "/locks/backup", "cron-2")
    expect(holder).to_contain_text("cron-2")
    press(page, "Revoke")
    page.get_by_label("Force").check()
    confirm(page, "has lost the lock")
    shows(page, "Held byNo holder.")
    for path in ["/leader/indexer", "/locks/export"]:
        words = [QUORATE, "revoke", path, "--force", "--yes", "--reason", "ticket 4711", "-s", SERVERS]
        subprocess.run(words, env=ENVIRONMENT, check=True)
        page.goto(address(f"lock-history?path={path}"))
        expect(page.locator(".history")).to_contain_text("ticket 4711")
    # kazoo ignores a revocation, so the console offers to end the holder's session instead.
    page.goto(address("lock?path=/locks/payout"))
    press(page, "End session")
    confirm(page, "The session has ended.")
    page.goto(address("lock?path=/locks/payout"))
    expect(holder).to_contain_text("worker-2")
    holder.get_by_role("link", name="0x").click()
    shows(page, "/locks/ledger")
    press(page, "End this session")
    confirm(page, "The session has ended.")
    page.goto(address("lock?path=/locks/payout"))
    expect(holder).to_contain_text("worker-3")


def change_the_ensemble(page, scene, pictures):
    page.goto(address(""))
    press(page, "Drain this server")
    confirm(page, "This server is drained.")
    press(page, "Undrain this server")
    confirm(page, "accepting clients again")
    page.get_by_role("row").filter(has_not_text="this server").get_by_role("link", name="Make leader").click()
    leader = int(re.search(r"server (\d)", page.locator("h1").inner_text())[1])
    confirm(page, "Leadership was transferred.")
    shows(page, f"Server {leader} is the leader")
    scene.servers[leader].kill()
    shows(page, "2 of 3 servers responding")
    shows(page, f"Server {leader} ({HOSTS[leader]}:2888) is not responding; it last did at")
    shows(page, "2 of 3 voting servers are up, none may fail")
    problem, advice = (page.locator("li", has_text=it).inner_text() for it in ("Problem: ", "What to do: "))
    if pictures:
        page.screenshot(path=f"{pictures}/degraded-light.png", full_page=True)
    words = [QUORATE, "health", "-s", SERVERS]
    health = subprocess.run(words, env=ENVIRONMENT, text=True, capture_output=True, check=False).stdout
    assert all(it.split(": ", 1)[1].rstrip(".") in health for it in (problem, advice)), health
    # A selection holds back other updates.
    page.locator(".servers td").first.select_text()
    scene.servers[5 - leader].kill()
    shows(page, "no leader: writes are unavailable")
    shows(page, "start the stopped servers")
    page.goto(address("lock?path=/locks/payout"))
    shows(page, "Stale: this server has no quorum")
    expect(page.locator(".stale table").first).to_contain_text("worker-3")
    page.goto(address(""))
    scene.start(2)
    scene.start(3)
    shows(page, "all servers responding")
    scene.servers[1].kill()
    shows(page, "this server is not responding")
    scene.servers[1].wait()
    scene.start(1)
    shows(page, "Your login has expired")
    shows(page, "all servers responding")


def behind_a_prefix(context):
    page = context.new_page()
    prefixed = f"http://{HOSTS[1]}:8080/ops/zk/"

    def pass_on(route):
        if "stream" in route.request.url:
            route.abort()
        else:
            route.fulfill(response=route.fetch(url=route.request.url.replace("/ops/zk/", "/")))

    asked = []
    page.on("request", lambda request: asked.append(request.url))
    page.route(f"{prefixed}**", pass_on)
    # The cookie applies only below the path at which it was set.
    context.add_cookies([cookie | {"path": "/ops/zk/console"} for cookie in context.cookies()])
    page.goto(f"{prefixed}console/")
    press(page, "Tree")
    press(page, "app")
    shows(page, "config")
    assert len(asked) > 5 and all(url.startswith(prefixed) for url in asked), asked
    page.unroute_all(behavior="ignoreErrors")
    page.close()


def take_pictures(page, folder):
    for scheme, width in [("light", 1366), ("dark", 1366), ("light", 390)]:
        page.emulate_media(color_scheme=scheme)
        page.set_viewport_size({"width": width, "height": 500})
        for name, view in VIEWS.items():
            page.goto(address(view))
            assert page.evaluate("document.documentElement.scrollWidth") <= width, f"{name} is wider than {width}"
            if folder:
                page.screenshot(path=f"{folder}/{name}-{scheme if width > 400 else 'narrow'}.png", full_page=True)
    page.set_viewport_size({"width": 1280, "height": 800})


def measure(page, scene):
    scene.plant("/million", 1_000_000)
    scene.plant("/locks/crowd", 10_000, "{:032x}__lock__", ephemeral=True, sequence=True)
    time.sleep(15)

    def processor_seconds():
        times = Path(f"/proc/{scene.servers[1].pid}/stat").read_text().split()[13:15]
        return sum(map(int, times)) / os.sysconf("SC_CLK_TCK")

    print("| view | loaded in ms | KB with its files | % of a core, open for 15 s | longest write meanwhile, ms |")
    large = ["tree?path=/million&after=child-0500000", "lock?path=/locks/crowd", "search?text=none"]
    for view in [None, "", "locks", "sessions", "live", "changes", *large]:
        page.goto(address(view) if view is not None else "about:blank")
        entries = "[...performance.getEntriesByType('navigation'), ...performance.getEntriesByType('resource')]"
        took, size = page.evaluate(f"[{entries}[0].duration, {entries}.reduce((all, it) => all + it.transferSize, 0)]")
        before, begun, longest = processor_seconds(), time.monotonic(), 0
        while (sent := time.monotonic()) < begun + 15:
            scene.zk.set("/many", b"")
            longest = max(longest, time.monotonic() - sent)
            time.sleep(0.1)
        share = (processor_seconds() - before) / 0.15
        print(f"| {view} | {took:.0f} | {size / 1000:.0f} | {share:.1f} | {longest * 1000:.0f} |", flush=True)


def test_console(pytestconfig: pytest.Config, tmp_path: Path, cleanup: contextlib.ExitStack) -> None:
    """One test, because each step needs the locks, the znodes and the login that the earlier steps leave."""
    options = suite_options(pytestconfig, PARSER)
    print(f"logs, kept if the test fails: {tmp_path}")
    expect.set_options(timeout=30_000)
    with sync_playwright() as playwright:
        scene = Scene(tmp_path, cleanup)
        scene.fill()
        context = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_context()
        page, faults = context.new_page(), []
        page.on("pageerror", faults.append)
        page.on("dialog", faults.append)
        page.on("console", lambda message: "Security Policy" in message.text and faults.append(message.text))
        page.on("request", lambda request: request.url.startswith(f"http://{HOSTS[1]}:8080/") or faults.append(request))
        if options.large:
            follow_login_link(page, scene)
            measure(page, scene)
            return take_pictures(page, options.pictures)
        look(page, scene)
        behind_a_prefix(context)
        take_pictures(page, options.pictures)
        change_the_tree(page, scene)
        change_who_holds(page, scene)
        change_the_ensemble(page, scene, options.pictures)
        assert faults == [], faults
