"""Undoes mistakes, edits and searches in Chromium as a person would, and judges by the data.

One server runs for all tests. The test of a reverse proxy requires nginx and openssl.
"""

import gzip
import json
import os
import pty
import queue
import shutil
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.protocol.states import EventType, WatchedEvent
from kazoo.security import make_acl
from playwright.sync_api import Browser, Locator, Page, expect, sync_playwright
from test_console import confirm, press, shows

from tests.support.product import ENVIRONMENT, QUORATE, free_port, spawn


class Site:
    """A server without a zoo.cfg, whose directories are relative and need quoting."""

    def __init__(self, folder: Path, ending: ExitStack, *flags: str) -> None:
        self.folder, self.ending, self.flags = folder, ending, flags
        self.port, self.admin_port = free_port(), free_port()
        self.address, self.url = f"127.0.0.1:{self.port}", f"http://127.0.0.1:{self.admin_port}/console/"
        (folder / "bin").mkdir()
        (folder / "bin/quorate").symlink_to(QUORATE)
        self.start()
        self.zk = self.kazoo()

    def start(self) -> None:
        words = [QUORATE, "serve", "--data-dir", "the  data", "--data-log-dir", "log", "--client-port", self.port]
        flags = "-Dzookeeper.extendedTypesEnabled=true " + " ".join(self.flags)
        variables = ENVIRONMENT | {"SERVER_JVMFLAGS": f"{flags} -Dzookeeper.admin.serverPort={self.admin_port}"}
        self.server = spawn(self.ending, words, self.folder / "server.log", cwd=self.folder, env=variables)

    def kazoo(self) -> KazooClient:
        client = KazooClient(self.address, timeout=30)
        client.start(timeout=60)
        self.ending.callback(client.stop)
        return client

    def key(self) -> str:
        words = [QUORATE, "admin-key", self.folder / "the  data"]
        for _ in range(300):
            done = subprocess.run(words, env=ENVIRONMENT, text=True, capture_output=True, check=False)
            if done.returncode == 0:
                break
            time.sleep(0.1)
        return done.stdout.strip()

    def terminal(self, command: str, code: int = 0) -> str:
        """Runs a command in a shell on a terminal, in another directory, and answers yes."""
        ours, theirs = pty.openpty()
        variables = ENVIRONMENT | {"PATH": f"{self.folder}/bin:{ENVIRONMENT['PATH']}"}
        streams = {"stdin": theirs, "stdout": theirs, "stderr": theirs}
        shell = subprocess.Popen(["sh", "-c", command], cwd="/", env=variables, **streams)
        os.close(theirs)
        os.write(ours, b"y\n")
        output = b""
        try:
            while part := os.read(ours, 4096):
                output += part
        except OSError:
            pass  # Linux reports the end of a terminal's output as an error.
        os.close(ours)
        assert shell.wait() == code, f"{command}\n{output.decode()}"
        return output.decode()

    def hold(self, path: str, name: str, *more: str) -> subprocess.Popen[str]:
        words = [QUORATE, "lock", path, "--id", name, "-s", self.address, *more]
        holder = spawn(self.ending, words, self.folder / "holders.log", stdout=subprocess.PIPE)
        holder.stdout.readline()
        return holder


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    expect.set_options(timeout=30_000)
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=shutil.which("chromium"))


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with ExitStack() as ending:
        yield Site(tmp_path_factory.mktemp("site"), ending)


@pytest.fixture
def page(browser: Browser, site: Site) -> Iterator[Page]:
    permissions = ["clipboard-read", "clipboard-write"]
    with browser.new_context(base_url=site.url, permissions=permissions, ignore_https_errors=True) as context:
        page, faults = context.new_page(), []
        page.on("pageerror", faults.append)
        page.goto(f"login?key={site.key()}")
        yield page
        assert faults == []


def rows(page: Page) -> Locator:
    return page.locator("table").first.locator("tbody tr")


def copied(row: Locator) -> str:
    """The Copy button, and a selection of the command, must give the same text."""
    row.page.evaluate("navigator.clipboard.writeText('')")
    row.get_by_role("button", name="Copy").click()
    deadline = time.monotonic() + 30
    while not (command := row.page.evaluate("navigator.clipboard.readText()")):
        assert time.monotonic() < deadline, "nothing was copied"
    row.locator(".command code").select_text()
    assert row.page.evaluate("getSelection().toString()") == command
    return command


def test_a_recursive_delete_is_one_row_whose_command_restores_it(page: Page, site: Site) -> None:
    paths = [f"/shop/{half}/item-{number}" for half in ("a", "b") for number in range(60)]
    for path in [*paths, "/shop/a/sold"]:
        site.zk.create(path, path.encode(), makepath=True)
    site.zk.delete("/shop/a/sold")
    site.zk.set("/shop/a", b"open")

    def in_the_console() -> None:
        page.goto("act?do=delete&path=/shop")
        shows(page, "a command that undoes it")
        confirm(page, "Deleted.")

    # kazoo sends a request for each znode.
    for delete in [lambda: site.zk.delete("/shop", recursive=True), in_the_console]:
        delete()
        page.goto("changes")
        expect(rows(page).first).to_contain_text("deleted 123 znodes")
        site.terminal(copied(rows(page).first))
        assert [site.zk.get(path)[0].decode() for path in paths] == paths
        assert site.zk.exists("/shop/a/sold") is None


def test_other_writers_do_not_split_a_recursive_delete(page: Page, site: Site) -> None:
    other, names = site.kazoo(), ["a", "b", "c"]
    for name in names:
        site.zk.create(f"/beating/{name}", makepath=True)
    for name in names:
        site.zk.delete(f"/beating/{name}")
        other.set("/beating", b"alive")
        other.delete(other.create("/beating/visitor", ephemeral=True))
    site.zk.delete("/beating")
    page.goto("changes?path=/beating")
    site.terminal(copied(rows(page).first))
    assert sorted(site.zk.get_children("/beating")) == names


def test_a_delete_that_the_history_cuts_offers_no_partial_undo(page: Page, tmp_path: Path, cleanup: ExitStack) -> None:
    own = Site(tmp_path, cleanup, "-Dzookeeper.quorate.historyBytes=4096")
    for number in range(100):
        own.zk.create(f"/long/{number}", makepath=True)
    own.zk.delete("/long", recursive=True)
    page.goto(f"{own.url}login?key={own.key()}&next=changes")
    expect(rows(page).first).to_contain_text("deleted at least")
    assert "101" in own.terminal(copied(rows(page).first)).split()
    assert own.zk.exists("/long") is None


def test_older_changes_are_on_further_pages_even_within_one_transaction(page: Page, site: Site) -> None:
    creates = site.zk.transaction()
    paths = ["/paged", *(f"/paged/{number}" for number in range(204))]
    for path in paths:
        creates.create(path)
    creates.commit()
    page.goto("changes?path=/paged")
    seen = page.locator("td a.path").all_inner_texts()
    for _ in range(2):
        with page.expect_navigation():
            press(page, "Older")
        seen += page.locator("td a.path").all_inner_texts()
    assert seen == paths[::-1]


def test_the_command_for_a_change_keeps_later_changes_of_descendants_and_the_acl(page: Page, site: Site) -> None:
    for path in ["/conf", "/conf/changed", "/conf/deleted"]:
        site.zk.create(path, b"old")
    site.zk.set("/conf", b"mistake")
    site.zk.set("/conf/changed", b"new")
    site.zk.delete("/conf/deleted")
    site.zk.create("/conf/added", ephemeral=True)
    acl = [make_acl("ip", "127.0.0.1", all=True)]
    site.zk.set_acls("/conf", acl)
    page.goto("changes?path=/conf&kind=changed")
    site.terminal(copied(rows(page).last))
    assert [site.zk.get(path)[0] for path in ["/conf", "/conf/changed"]] == [b"old", b"new"]
    assert sorted(site.zk.get_children("/conf")) == ["added", "changed"]
    assert site.zk.get_acls("/conf")[0] == acl


def test_the_command_for_a_change_spares_a_held_lock_and_another_znode(page: Page, site: Site) -> None:
    site.zk.create("/spared", b"old")
    site.zk.set("/spared", b"new")
    page.goto("changes?path=/spared")
    command = copied(rows(page).first)
    with site.zk.Lock("/spared"):
        site.terminal(command, 7)
    assert site.zk.get("/spared")[0] == b"new"
    site.zk.delete("/spared")
    site.terminal(command, 7)
    site.zk.create("/spared", b"theirs")
    site.terminal(command, 7)
    assert site.zk.get("/spared")[0] == b"theirs"


def test_names_and_commands_keep_every_character(page: Page, site: Site) -> None:
    names = {"a b": "a b", "a  b": "a  b", "a\u00a0b": r"a\xa0b", "a\u200b\u202e'%s$b": r"a\u{200b}\u{202e}'%s$b"}
    for name in names:
        site.zk.create(f"/names/{name}", b"old", makepath=True)
        site.zk.set(f"/names/{name}", b"new")
    for position, name in enumerate(reversed(names)):
        page.goto("changes?path=/names&kind=changed")
        # Each undo adds a row.
        row = rows(page).nth(2 * position)
        assert row.locator("a.path").inner_text() == f"/names/{names[name]}"
        site.terminal(copied(row))
        restored = [it for it in reversed(names) if site.zk.get(f"/names/{it}")[0] == b"old"]
        assert restored == list(reversed(names))[: position + 1]


def test_csv_on_a_terminal_has_no_escape_sequences(site: Site) -> None:
    site.zk.Lock("/csv", "a\x1b]0;title\x07").acquire()
    output = site.terminal(f"quorate who /csv -o csv -s {site.address}")
    assert r"a\x1b]0;title" in output and "\x1b" not in output


def test_a_refresh_waits_for_the_pointer_and_the_selection(page: Page, site: Site) -> None:
    site.zk.create("/busy")
    page.goto("changes?path=/busy")
    for name, begin, end in [
        ("/busy/1", rows(page).first.hover, lambda: page.mouse.move(0, 0)),
        ("/busy/2", rows(page).first.select_text, lambda: page.evaluate("getSelection().empty()")),
    ]:
        before = rows(page).first.locator("a").inner_text()
        begin()
        site.zk.create(name)
        expect(page.locator("#held")).to_be_visible()
        assert rows(page).first.locator("a").inner_text() == before
        end()
        expect(rows(page).first).to_contain_text(name)


def test_save_overwrites_no_other_znode_and_loses_no_text(page: Page, site: Site) -> None:
    field = page.locator("textarea")
    site.zk.create("/edited", b"first")
    page.goto("act?do=edit&path=/edited")
    field.fill("typed")
    site.zk.delete("/edited")
    site.zk.create("/edited", b"theirs")
    for _ in range(2):
        with page.expect_navigation():
            confirm(page, "created it again")
    assert site.zk.get("/edited")[0] == b"theirs"
    site.zk.delete("/edited")
    confirm(page, "deleted this znode, so")
    expect(field).to_have_value("typed")

    site.zk.create("/edited")
    page.goto("tree?path=/edited")
    press(page, "Edit")
    expect(page.get_by_label("Your text, which was not saved")).to_have_value("typed")
    press(page, "Cancel")
    press(page, "Edit")
    field.fill("typed again")
    page.context.clear_cookies()
    confirm(page, "Password or local key")
    page.get_by_label("Password").fill(site.key())
    confirm(page, "Edit /edited")
    expect(field).to_have_value("typed again")
    confirm(page, "Saved.")
    assert site.zk.get("/edited")[0] == b"typed again"


def test_save_works_without_extended_writes(page: Page, tmp_path: Path, cleanup: ExitStack) -> None:
    own = Site(tmp_path, cleanup, "-Dzookeeper.quorate.extendedWrites=false")
    assert not json.loads(own.zk.get("/zookeeper/ensemble")[0])["advances"]
    own.zk.create("/plain")
    page.goto(f"{own.url}login?key={own.key()}")

    def recreate() -> None:
        own.zk.delete("/plain")
        own.zk.create("/plain", b"theirs")

    for meanwhile, message, data in [
        (recreate, "created it again", b"theirs"),
        (lambda: own.zk.set("/plain", b"newer"), "changed this znode", b"newer"),
        (lambda: None, "Saved.", b"typed"),
    ]:
        page.goto(f"{own.url}tree?path=/plain")
        press(page, "Edit")
        page.locator("textarea[name=data]").fill("typed")
        meanwhile()
        confirm(page, message)
        assert own.zk.get("/plain")[0] == data


def test_delete_and_the_acl_form_spare_a_recreated_znode(page: Page, site: Site) -> None:
    site.zk.create("/reborn")
    for action in ["acl", "delete"]:
        page.goto(f"act?do={action}&path=/reborn")
        site.zk.delete("/reborn")
        site.zk.create("/reborn")
        confirm(page, "created it again")
        assert site.zk.exists("/reborn").aversion == 0


def test_a_refused_create_leaves_no_parents(page: Page, site: Site) -> None:
    site.zk.create("/parents")
    page.goto("act?do=create&path=/parents")
    page.get_by_label("Name").fill("a/b/c")
    page.locator("textarea").evaluate("field => { field.hidden = true; field.value = 'x'.repeat(1100000) }")
    with page.expect_navigation():
        page.locator("button.primary").click()
    expect(page.get_by_role("alert")).to_be_visible()
    assert site.zk.get_children("/parents") == []
    page.locator("textarea").fill("fits")
    confirm(page, "Created.")
    assert site.zk.get("/parents/a/b/c")[0] == b"fits"


def test_an_import_fills_a_read_only_parent(page: Page, site: Site) -> None:
    read_only = [make_acl("world", "anyone", read=True)]
    site.zk.create("/frozen/a/b", b"leaf", makepath=True)
    for path in ["/frozen/a/b", "/frozen/a", "/frozen"]:
        site.zk.set_acls(path, read_only)
    page.goto("tree?path=/frozen")
    with page.expect_download() as download:
        press(page, "Export")
    press(page, "Import")
    page.get_by_label("Or paste its contents").fill(Path(download.value.path()).read_text())
    page.get_by_label("Destination path").fill("/by-console")
    confirm(page, "Imported")
    for credentials, top in [("", "/by-anyone"), ("--auth digest:ann:secret", "/by-ann")]:
        site.terminal(f"quorate import {download.value.path()} -s {site.address} --path {top} {credentials}")
    for top in ["/by-console", "/by-anyone", "/by-ann"]:
        assert site.zk.get(f"{top}/a/b")[0] == b"leaf"
        assert [site.zk.get_acls(top + rest)[0] for rest in ["", "/a", "/a/b"]] == [read_only] * 3


def test_search_covers_the_top_znode_and_gzip_data(page: Page, site: Site) -> None:
    site.zk.create("/hay", b"needle")
    site.zk.create("/hay/packed", gzip.compress(b"a needle " * 100))
    page.goto("search?path=/hay&text=needle&data")
    expect(page.locator("td a.path")).to_have_text(["/hay", "/hay/packed"])


def test_the_tree_names_containers_and_ttls(page: Page, site: Site) -> None:
    site.zk.create("/kinds/plain", makepath=True)
    site.terminal(f"quorate create /kinds/box --container -s {site.address}")
    site.terminal(f"quorate create /kinds/timed --ttl 1h -s {site.address}")
    page.goto("tree?path=/kinds")
    expect(page.locator('td[data-h="Type"]')).to_have_text(["container", "persistent", "TTL of 1 h 0 min"])


def test_a_forced_revoke_keeps_its_reason(page: Page, site: Site) -> None:
    holder = site.hold("/stuck", "stuck-1", "--session-timeout", "30s")
    holder.send_signal(signal.SIGSTOP)
    page.goto("lock?path=/stuck")
    press(page, "Revoke")
    page.get_by_label("Reason").fill("ticket 4711")
    page.get_by_label("Force").check()
    confirm(page, "Held byNo holder.")
    expect(page.locator(".history")).to_contain_text("ticket 4711")


@pytest.mark.parametrize("name", ["lock-", "0" * 32 + "__lock__", "_c_0b9a3c55-7c4b-4e0e-8c8a-111111111111-latch-"])
def test_a_forced_revoke_of_another_library_keeps_its_reason(page: Page, site: Site, name: str) -> None:
    lock = site.zk.create("/foreign-", sequence=True)
    holder = site.zk.create(f"{lock}/{name}", b"stuck", ephemeral=True, sequence=True)
    events: queue.Queue[WatchedEvent] = queue.Queue()
    site.zk.get(holder, watch=events.put)
    site.terminal(f"quorate revoke {lock} --force --reason 'ticket 4712' -s {site.address}")
    # The LeaderLatch behind a leader watches only once.
    assert events.get(timeout=30).type == EventType.DELETED
    assert site.zk.get_children(lock) == []
    page.goto(f"lock-history?path={lock}")
    expect(page.locator(".history")).to_contain_text("ticket 4712")


def test_a_forced_revoke_needs_only_the_delete_permission(site: Site) -> None:
    site.zk.Lock("/guarded").acquire()
    site.zk.set_acls("/guarded", [make_acl("world", "anyone", read=True, delete=True)])
    site.terminal(f"quorate revoke /guarded --force --reason why -s {site.address}")
    assert site.zk.get_children("/guarded") == []


def test_a_missed_deadline_is_a_failure(page: Page, site: Site) -> None:
    # A holder's last write: it notes the cause in the lock's record, and deletes its znode.
    site.zk.create("/late")
    node = site.zk.create("/late/latch-", b"late-1", ephemeral=True, sequence=True).rsplit("/", 1)[1]
    record = {"recipe": "election", "node": node, "released": True, "tenure": {"node": node, "cause": "unconfirmed"}}
    release = site.zk.transaction()
    release.set_data("/late", json.dumps(record, separators=(",", ":")).encode())
    release.delete(f"/late/{node}")
    release.commit()
    page.goto("lock?path=/late")
    expect(page.locator(".history .failed")).to_contain_text("could not renew in time")
    expect(page.locator(".timeline g.failed")).to_have_count(1)


def test_usage_leads_to_the_busy_session_among_many(page: Page, site: Site, cleanup: ExitStack) -> None:
    # The handshake of a new session, with a timeout of 40 seconds.
    handshake = bytes.fromhex("0000002c" + "00" * 12 + "00009c40" + "00" * 8 + "00000010" + "00" * 16)
    for number in range(110):
        source = (f"127.0.0.{2 + number // 50}", 0)
        idle = cleanup.enter_context(socket.create_connection(("127.0.0.1", site.port), source_address=source))
        idle.sendall(handshake)
        assert idle.recv(100)
    busy, done = site.kazoo(), threading.Event()
    cleanup.callback(done.set)

    def work() -> None:
        while not done.wait(0.01):
            busy.exists("/")

    threading.Thread(target=work, daemon=True).start()
    page.goto("usage")
    press(page, "127.0.0.1")
    shows(page, "Sessions from 127.0.0.1")
    expect(rows(page).first).to_contain_text(f"{busy.client_id[0]:#x}")
    expect(page.locator("main")).not_to_contain_text("127.0.0.2")
    page.goto("sessions")
    expect(rows(page).first).to_contain_text(f"{busy.client_id[0]:#x}")
    press(page, "Next 100")
    shows(page, "First")


def test_a_page_keeps_its_view_while_its_server_is_stopped(page: Page, tmp_path: Path, cleanup: ExitStack) -> None:
    own = Site(tmp_path, cleanup)
    own.zk.create("/kept")
    with page.expect_response(lambda response: "stream" in response.url and own.url in response.url):
        page.goto(f"{own.url}login?key={own.key()}&next=tree")
    own.server.terminate()
    own.server.wait()
    shows(page, "Retrying")
    shows(page, "kept")
    own.start()
    shows(page, "Your login has expired")


def test_undo_behind_nginx_with_tls_on_the_admin_port(page: Page, tmp_path: Path, cleanup: ExitStack) -> None:
    key, certificate, both = (tmp_path / f"{name}.pem" for name in ("key", "certificate", "both"))
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost"
    request += " -addext basicConstraints=CA:FALSE"
    subprocess.run([*request.split(), "-keyout", key, "-out", certificate], check=True, capture_output=True)
    both.write_text(key.read_text() + certificate.read_text())
    flags = ["-Dzookeeper.admin.forceHttps=true", f"-Dzookeeper.ssl.quorum.keyStore.location={both}"]
    own, port = Site(tmp_path, cleanup, *flags), free_port()
    temporary = [f"{it}_temp_path {tmp_path}/{it};" for it in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")]
    (tmp_path / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid {tmp_path}/nginx.pid; events {{}}
        http {{ access_log off; {" ".join(temporary)} server {{
            listen 127.0.0.1:{port} ssl; ssl_certificate {certificate}; ssl_certificate_key {key};
            location /zk1/console/ {{
                proxy_pass https://127.0.0.1:{own.admin_port}/console/;
                proxy_ssl_verify on; proxy_ssl_trusted_certificate {certificate}; proxy_ssl_name localhost;
            }}
        }} }}""")
    nginx = shutil.which("nginx") or "/usr/sbin/nginx"
    proxy = spawn(cleanup, [nginx, "-e", "stderr", "-c", tmp_path / "nginx.conf"], tmp_path / "nginx.log")
    while not (tmp_path / "nginx.pid").exists():
        assert proxy.poll() is None, (tmp_path / "nginx.log").read_text()
        time.sleep(0.05)
    own.zk.create("/proxied/a", b"data", makepath=True)
    page.goto(f"https://127.0.0.1:{port}/zk1/console/login?key={own.key()}")
    press(page, "Changes")
    shows(page, "/proxied/a")
    own.zk.delete("/proxied", recursive=True)
    expect(rows(page).first).to_contain_text("deleted 2 znodes")
    own.terminal(copied(rows(page).first))
    assert own.zk.get("/proxied/a")[0] == b"data"
    own.server.terminate()
    shows(page, "Retrying")
    shows(page, "/proxied")
