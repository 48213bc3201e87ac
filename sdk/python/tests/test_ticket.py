"""A restarted process closes its predecessor's session, but only with proof that the predecessor has exited."""

import os
import signal
import subprocess
import sys

import pytest
from quorate_locks import InvalidSettings, Lock, NotAcquired, TicketInUse
from quorate_locks.testing import find_binary
from support import contenders, logged, record, take, wait_until

HOLDER = """
import os, sys
from quorate_locks import Lock, connect

servers, ticket, path, forks = sys.argv[1:]
with Lock(connect(servers, ticket_file=ticket, timeout=40), path).hold():
    if not forks or os.fork() == 0:
        print("started", flush=True)
    sys.stdin.read()
    os._exit(0)
"""
RUNNER = """
import sys
from quorate_locks import PeriodicJob, connect

servers, ticket, path = sys.argv[1:]
PeriodicJob(connect(servers, ticket_file=ticket), path).run_once("1", lambda _: (print(flush=True), input()))
"""
JAVA_LOCK = (
    "import fcntl, sys; fcntl.lockf(f := open(sys.argv[1], 'w'), fcntl.LOCK_EX | fcntl.LOCK_NB); print(); input()"
)


@pytest.fixture
def ticket(tmp_path):
    return tmp_path / "ticket"


@pytest.fixture
def start(ensemble, client, ticket, path):
    holders = []

    def start(forks=""):
        command = [sys.executable, "-c", HOLDER, ensemble.connect, ticket, path, forks]
        holders.append(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert holders[-1].stdout.readline() == b"started\n"
        wait_until(lambda: record(client, path).get("node") in contenders(client, path))
        return holders[-1]

    yield start
    for holder in holders:
        with holder:
            holder.kill()


def kill(holder):
    holder.kill()
    holder.wait()


def cli(ensemble, *arguments):
    command = [find_binary(), *arguments, "--server", ensemble.connect]
    return subprocess.run(command, env={}, capture_output=True, check=False)


def close_with_cli(ensemble, ticket):
    return cli(ensemble, "sessions", "close", "--ticket-file", ticket).returncode == 0


def test_a_paused_owner_keeps_its_lock_and_a_dead_one_loses_it(start, dial, ensemble, client, ticket, path):
    # After a lost holder, the token is the zxid of the record, which marking it must not change.
    client.create(path, b'{"recipe":"lock","node":"lost"}')
    holder = start()
    holder.send_signal(signal.SIGSTOP)
    with pytest.raises(TicketInUse, match=str(ticket)):
        dial(ensemble.connect, ticket_file=ticket)
    assert not close_with_cli(ensemble, ticket) and contenders(client, path)
    kill(holder)
    successor = dial(ensemble.connect, ticket_file=ticket)
    assert not contenders(client, path) and record(client, path)["token"]
    wait_until(lambda: b"killed" in cli(ensemble, "who", path, "--history").stdout)
    assert take(Lock(successor, path), 0) and os.stat(ticket).st_mode & 0o777 == 0o600


@pytest.mark.parametrize("is_copy", [False, True])
def test_the_ticket_covers_the_jobs_session(dial, ensemble, client, ticket, path, is_copy):
    command = [sys.executable, "-c", RUNNER, ensemble.connect, ticket, path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as runner:
        assert runner.stdout.readline() and ticket.with_suffix(".job").stat().st_mode & 0o777 == 0o600
        kill(runner)
    if is_copy:
        ticket.with_suffix(".lock").unlink()
    # The second start must not trust what the first did not.
    for _ in range(2):
        dial(ensemble.connect, ticket_file=ticket).stop()
        assert bool(contenders(client, f"{path}/lock")) == is_copy


def test_the_cli_closes_a_dead_owners_session(start, ensemble, client, ticket, path):
    kill(start())
    assert close_with_cli(ensemble, ticket) and not contenders(client, path)


def test_a_surviving_child_prevents_the_takeover_but_not_the_restart(start, dial, ensemble, ticket, path, caplog):
    kill(start(forks="yes"))
    with pytest.raises(NotAcquired):
        take(Lock(dial(ensemble.connect, ticket_file=ticket), path), 0)
    assert logged(caplog, "a child of its previous owner")


def test_a_link_to_a_running_owners_ticket_closes_nothing(start, dial, ensemble, client, ticket, path):
    start()
    (link := ticket.with_name("link")).symlink_to(ticket)
    dial(ensemble.connect, ticket_file=link)
    assert contenders(client, path)


def test_a_stopped_clients_file_passes_to_the_next_client(dial, ensemble, ticket):
    dial(ensemble.connect, ticket_file=ticket).stop()
    session, _ = dial(ensemble.connect, ticket_file=ticket).client_id
    assert ticket.read_text().startswith(f"{session:x}-")


def test_javas_kind_of_lock_excludes_in_both_directions(dial, ensemble, ticket):
    command, pipes = [sys.executable, "-c", JAVA_LOCK, f"{ticket}.lock"], dict.fromkeys(("stdin", "stdout"), -1)
    with subprocess.Popen(command, **pipes) as java:
        assert java.stdout.readline()
        with pytest.raises(TicketInUse):
            dial(ensemble.connect, ticket_file=ticket)
    dial(ensemble.connect, ticket_file=ticket)
    # This opens and closes the file, which must not release the first client's locks.
    with pytest.raises(TicketInUse):
        dial(ensemble.connect, ticket_file=ticket)
    assert b"BlockingIOError" in subprocess.run(command, input=b"\n", capture_output=True, check=False).stderr


@pytest.mark.parametrize("old", [b"\xff", b"", b"fcntl:ffffffffffffff01-fffffffffff-" + b"ab" * 16])
def test_a_useless_ticket_is_replaced_for_every_session(dial, ensemble, ticket, old):
    ticket.write_bytes(old)
    ticket.with_suffix(".lock").touch()
    client = dial(ensemble.connect, ticket_file=ticket)
    first = client.client_id
    assert ticket.read_text() == f"{first[0]:x}-0-{first[1].hex()}\n"
    ensemble.expire(first[0])
    wait_until(lambda: client.client_id not in (None, first))
    client.sync("/")
    assert ticket.read_text().startswith(f"{client.client_id[0]:x}-")


def test_the_takeover_follows_an_outage(start, dial, ensemble, client, ticket, path):
    kill(start())
    link = ensemble.link()
    link.cut()
    with pytest.raises(InvalidSettings, match="missing"):
        dial(ensemble.connect, ticket_file=ticket.parent / "missing/ticket")
    # A client that never connects leaves the file for the next.
    dial(link.connect, ticket_file=ticket, timeout=0.2).stop()
    successor = dial(link.connect, ticket_file=ticket, timeout=0.2)
    assert contenders(client, path)
    link.heal()
    wait_until(lambda: not contenders(client, path))
    assert ticket.read_text().startswith(f"{successor.client_id[0]:x}-")
