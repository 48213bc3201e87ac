"""`connect`: its variables, its errors, and how its client finds a server."""

import select
import socket
import subprocess
import threading
from types import SimpleNamespace

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionClosedError, NoAuthError
from kazoo.security import make_acl, make_digest_acl
from quorate_locks import InvalidSettings, Lock, PeriodicJob, Unavailable
from quorate_locks._job_session import job_client
from quorate_locks._runtime import Runtime
from quorate_locks.testing import find_binary
from support import LIMIT_S, configured_server, logged, take, wait_until


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """A server with a TLS port that requires a client certificate, and with the SASL user `worker`."""
    directory = tmp_path_factory.mktemp("secured")
    for name in ("certs", "other"):
        subprocess.run([find_binary(), "certs", "init", "--dir", directory / name], capture_output=True, check=True)
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    module = "org.apache.zookeeper.server.auth.DigestLoginModule required"
    (directory / "jaas").write_text(f'Server {{ {module} user_worker="secret"; }};')
    files = {"ca": directory / "certs/ca.pem", "cert": directory / "certs/client.pem"}
    with configured_server(
        f"zookeeper.secureClientPort={port}",
        "zookeeper.secureClientPortAddress=127.0.0.1",
        f"zookeeper.ssl.keyStore.location={directory}/certs/localhost.pem",
        f"zookeeper.ssl.trustStore.location={directory}/certs/ca.pem",
        "zookeeper.authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        f"java.security.auth.login.config={directory}/jaas",
    ) as server:
        yield SimpleNamespace(plain=server.connect, tls=f"127.0.0.1:{port}", files=files, directory=directory)


@pytest.fixture
def refusing():
    """An address that refuses connections."""
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{unused.getsockname()[1]}"


def test_the_argument_takes_precedence_over_the_variable(dial, ensemble, refusing, path):
    assert type(dial(None, {"server": ensemble.connect, "context": "ignored", "ca": ""})) is KazooClient
    assert take(Lock(dial(ensemble.connect, {"server": refusing}), path))


def test_an_outage_names_the_servers_and_the_cause(dial, refusing, caplog):
    dial(refusing, timeout=0.5)
    assert "refused" in logged(caplog, refusing)[0]
    with pytest.raises(Unavailable, match=f"{refusing}.*refused"):
        dial(refusing, timeout=LIMIT_S, connection_retry={"max_tries": 1})


def test_a_client_from_an_outage_connects_once_its_name_resolves(dial, ensemble, monkeypatch, path, spawn):
    resolve, has_name = socket.getaddrinfo, threading.Event()

    def getaddrinfo(host, port, *arguments, **options):
        if not has_name.is_set():
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        return resolve(*ensemble.connect.split(":"), *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    client = dial("ensemble.test", timeout=0.5)
    waiter = spawn(take, Lock(client, path))
    wait_until(lambda: Runtime.of(client, path).tenures or waiter.done())
    has_name.set()
    assert waiter.result(LIMIT_S)


def test_a_wait_without_a_limit_logs_the_outage_once(dial, ensemble, path, spawn, caplog):
    link = ensemble.link()
    lock = Lock(dial(link.connect, timeout=4), path)
    take(lock)
    link.cut()
    waiter = spawn(take, lock)
    with pytest.raises(Unavailable):
        take(lock, 0)
    wait_until(lambda: logged(caplog, path))
    link.heal()
    assert waiter.result(LIMIT_S) and len(logged(caplog, path)) == 1


def test_a_login_that_is_rejected_after_an_outage_fails_the_calls(dial, secured, refusing, path, caplog):
    client = dial(refusing, {"auth": "sasl:worker:wrong"}, timeout=0.5)
    client.set_hosts(secured.plain)
    with pytest.raises(ConnectionClosedError, match="QUORATE_AUTH"):
        take(Lock(client, path))
    wait_until(lambda: logged(caplog, "QUORATE_AUTH"))


@pytest.mark.parametrize(
    ("variables", "words"),
    [
        ({"context": "prod", "server": ""}, "QUORATE_CONTEXT"),
        ({"server": "127.0.0.1:port"}, "HOST:PORT"),
        ({"cert": "client.pem"}, "QUORATE_CERT requires TLS"),
        ({"server_name": "zk"}, "QUORATE_SERVER_NAME requires TLS"),
        ({"ca": "ca.pem", "key": "key.pem"}, "QUORATE_KEY requires"),
        ({"ca": "/missing.pem", "server_name": "zk"}, "QUORATE_CA=/missing.pem"),
        ({"ca": __file__, "server_name": "zk"}, "QUORATE_CA=.*PEM"),
        ({"auth": "@/missing"}, "cannot read /missing"),
        ({"auth": "@/dev/null"}, "no credentials"),
        ({"auth": " "}, "not valid"),
        ({"auth": "scram:me:secret"}, "scheme scram"),
        ({"auth": "kerberos"}, "scheme kerberos"),
        ({"auth": "me:secret:x"}, "not valid"),
        ({"auth": "sasl:secret"}, "not valid"),
    ],
)
def test_a_setting_that_cannot_be_honoured_is_an_error(dial, ensemble, monkeypatch, variables, words):
    monkeypatch.setattr(KazooClient, "start_async", lambda _: pytest.fail("it has connected"))
    with pytest.raises(InvalidSettings, match=words) as raised:
        dial(None, {"server": ensemble.connect, **variables})
    assert "secret" not in str(raised.value)


def test_tls_verifies_the_host(dial, secured, path):
    assert take(Lock(dial(secured.tls, secured.files), path))
    with pytest.raises(InvalidSettings, match="use_ssl"):
        dial(secured.tls, secured.files, use_ssl=False)


@pytest.mark.parametrize("wrong", ["server_name", "ca", "cert"])
def test_tls_names_a_rejected_certificate(dial, secured, wrong):
    other = secured.directory / "other"
    right = {**secured.files, "server_name": "localhost"}
    value = {"server_name": "elsewhere", "ca": other / "ca.pem", "cert": other / "client.pem"}[wrong]
    dial(secured.tls, right)
    with pytest.raises(InvalidSettings, match=f"QUORATE_{wrong.upper()}={value}"):
        dial(secured.tls, {**right, wrong: value}, timeout=1)


def test_logins_come_from_the_variable_or_its_file(dial, secured, path, tmp_path):
    (tmp_path / "auth").write_text('# both\r\n  sasl:worker:secret\r\n"digest:bob:a b " \n')
    both = dial(secured.plain, {"auth": f"@{tmp_path}/auth"})
    both.create(path, acl=[make_acl("sasl", "worker", all=True)])
    both.create(f"{path}-digest", acl=[make_digest_acl("bob", "a b ", all=True)])
    assert both.get(path) and both.get(f"{path}-digest")
    digest = dial(secured.plain, {"auth": "digest:bob:a b \n"})
    assert digest.get(f"{path}-digest")
    with pytest.raises(NoAuthError):
        digest.get(path)
    with pytest.raises(InvalidSettings, match="login was rejected"):
        dial(secured.plain, {"auth": "sasl:worker:wrong"})


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize(
    ("login", "options"), [({"auth": "sasl:worker:secret"}, {}), ({}, {"auth_data": [("sasl", "worker:secret")]})]
)
def test_the_jobs_session_has_the_same_tls_and_login(dial, secured, path, login, options):
    client = dial(secured.tls, secured.files | login, timeout=None, **options)
    client.create(path, acl=[make_acl("sasl", "worker", all=True)])
    assert PeriodicJob(client, path).run_once("1", lambda _: None)


def test_leaving_a_server_during_sasl_keeps_the_client(dial, secured, path, caplog):
    def hang_after_the_handshake():
        host, port = secured.plain.split(":")
        with listener.accept()[0] as near, socket.create_connection((host, int(port))) as far:
            far.sendall(near.recv(4096))
            near.sendall(far.recv(4096))
            while select.select([near], [], [], LIMIT_S)[0] and near.recv(4096):
                has_hung.set()

    has_hung = threading.Event()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=hang_after_the_handshake, daemon=True).start()
        servers = f"127.0.0.1:{listener.getsockname()[1]},{secured.plain}"
        client = dial(servers, {"auth": "sasl:worker:secret"}, timeout=10, randomize_hosts=False)
    assert has_hung.is_set() and take(Lock(client, path))
    wait_until(lambda: logged(caplog, "leaving the silent server"))


@pytest.mark.parametrize("is_second", [False, True])
def test_a_disconnection_during_sasl_keeps_a_client_in_the_background(dial, secured, refusing, path, is_second):
    def close_after_the_handshake():
        host, port = secured.plain.split(":")
        with listener.accept()[0] as near, socket.create_connection((host, int(port))) as far:
            far.sendall(near.recv(4096))
            near.sendall(far.recv(4096))
            near.recv(4096)
            client.set_hosts(secured.plain)
            job_client(client)

    login = {"auth": "sasl:worker:secret"}
    client = dial(secured.plain, login, timeout=None) if is_second else dial(refusing, login, timeout=0.5)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=close_after_the_handshake, daemon=True).start()
        client.set_hosts(f"127.0.0.1:{listener.getsockname()[1]}")
        assert PeriodicJob(client, path).run_once("1", lambda _: None)


def test_a_name_is_resolved_again_and_a_silent_address_is_left(dial, ensemble, monkeypatch, path):
    frozen, old, new = links = [ensemble.link() for _ in range(3)]
    addresses, resolve = links[:2], socket.getaddrinfo

    def getaddrinfo(host, port, *arguments, **options):
        places = [it.connect.split(":") for it in addresses] if host == "ensemble.test" else [(host, port)]
        return [found for place in places for found in resolve(*place, *arguments, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    frozen.freeze()
    client = dial("ensemble.test", timeout=10, randomize_hosts=False)
    session, addresses = client.client_id, [new]
    frozen.cut()
    old.cut()
    assert take(Lock(client, path), 0) and client.client_id == session
    ensemble.expire(session[0])
    wait_until(lambda: client.client_id not in (None, session))


def test_an_address_that_a_name_has_lost_is_not_dialled(dial, ensemble, monkeypatch, path):
    first, old, new = links = [ensemble.link() for _ in range(3)]
    addresses, resolve = links[:2], socket.getaddrinfo

    def getaddrinfo(host, port, *arguments, **options):
        places = [it.connect.split(":") for it in addresses] if host == "ensemble.test" else [(host, port)]
        return [found for place in places for found in resolve(*place, *arguments, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    client = dial("ensemble.test", timeout=10, randomize_hosts=False)
    addresses = [new]
    first.cut()
    assert take(Lock(client, path), 0)
    _, (ip, port) = Runtime.of(client, path).connection.current()
    assert f"{ip}:{port}" == new.connect != old.connect


def test_a_holder_moves_to_a_known_address_while_lookups_hang_or_fail(dial, ensemble, monkeypatch, path):
    links, resolve = {name: ensemble.link() for name in ("a.test", "b.test")}, socket.getaddrinfo
    has_ended, errors = threading.Event(), {}

    def getaddrinfo(host, port, *arguments, **options):
        if host == "silent.test":
            has_ended.wait()
            raise socket.gaierror(socket.EAI_AGAIN, "no response")
        if host in errors:
            raise socket.gaierror(errors[host], "failed")
        return resolve(*(links[host].connect.split(":") if host in links else (host, port)), *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    try:
        links["b.test"].cut()
        client = dial("silent.test,b.test,a.test", timeout=10, randomize_hosts=False)
        with Lock(client, path).hold() as lease:
            errors.update({"a.test": socket.EAI_NONAME, "b.test": socket.EAI_AGAIN})
            links["b.test"].heal()
            links["a.test"].cut()
            assert take(Lock(client, f"{path}-free"), 0)
            lease.check()
        wait_until(lambda: [it.host for it in Runtime.of(client, path).connection.servers()] == ["b.test"])
    finally:
        has_ended.set()


def test_a_new_session_does_not_use_a_remembered_address(dial, ensemble, monkeypatch, path):
    old, new, resolve = ensemble.link(), ensemble.link(), socket.getaddrinfo
    has_ended, answers, failures = threading.Event(), [old], []

    def getaddrinfo(host, port, *arguments, **options):
        if host == "silent.test":
            has_ended.wait()
        if host == "silent.test" or (host == "a.test" and not answers):
            failures.append(client.state)
            raise socket.gaierror(socket.EAI_AGAIN, "no response")
        return resolve(*(answers[0].connect.split(":") if host == "a.test" else (host, port)), *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    try:
        client = dial("silent.test,a.test", timeout=10)
        session = client.client_id
        answers.clear()
        ensemble.expire(session[0])
        wait_until(lambda: failures.count("LOST") > 3 or client.client_id not in (None, session))
        answers.append(new)
        assert take(Lock(client, path))
        _, (ip, port) = Runtime.of(client, path).connection.current()
        assert f"{ip}:{port}" == new.connect
    finally:
        has_ended.set()


def test_the_back_off_stays_below_a_second(dial, ensemble):
    pauses, retry = [0.0], dial(ensemble.connect)._connection.retry_sleeper.copy()

    def fail():
        pauses.append(0.0)
        if len(pauses) < 50:
            raise Unavailable

    def sleep(seconds):
        pauses[-1] += seconds

    retry.sleep_func = sleep
    retry(fail)
    assert 0.4 < max(pauses) <= 1
