"""The conformance suite's driver for Python. sdk/README.md describes its arguments and events."""

import asyncio
import contextlib
import fcntl
import os
import queue
import signal
import sys
import threading
import time

import quorate_locks
from jobs import Jobs
from kazoo.client import KazooClient
from quorate_locks import Election, IncompatiblePath, Lock, LockLost, NotAcquired, Stopped, Unavailable

POLL_S = 0.02
connect, path, identity, timeout_ms, witness, rounds, option_list = sys.argv[1:]
options = option_list.split(",")
commands, job_lines = queue.Queue(), queue.Queue()


class WorkFailed(Exception):
    pass


def report(event):
    os.write(1, f"{event}\n".encode())


def read_commands():
    for line in sys.stdin:
        (job_lines if " " in line else commands).put(line.strip())
    os._exit(0)


@contextlib.contextmanager
def witnessed(token):
    with open(witness) as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            report("overlap")
        report(f"start {token}")
        yield
    report("end")


def obey(command):
    if command == "fail":
        raise WorkFailed


def work(token, stopping):
    with witnessed(token):
        while commands.empty() and not stopping.wait(POLL_S):
            pass
        if commands.empty():
            report("signal")
        command = commands.get()
    obey(command)


async def work_async(lease):
    with witnessed(lease.token):
        while commands.empty():
            try:
                await asyncio.sleep(POLL_S)
            except asyncio.CancelledError:
                report("signal")
    obey(commands.get())


def lead(election):
    def watch_health():
        while election.is_live:
            time.sleep(POLL_S)
        report("unhealthy")

    threading.Thread(target=watch_health, daemon=True).start()
    signal.signal(signal.SIGTERM, lambda *_: election.shutdown())
    if "asyncio" in options:
        asyncio.run(election.run_async(work_async))
    else:
        election.run(lambda lease: work(lease.token, lease.stopping))


def hold(client, lock):
    async def hold_async(timeout):
        async with lock.hold(timeout) as lease:
            await work_async(lease)

    def work_plain(held):
        work(client.set(f"{path}/{held.node}", held.data).mzxid, threading.Event())

    timeout = 0 if "try" in options else 1 if "wait" in options else None
    if "plain-election" in options:
        election = client.Election(path, identity)
        election.run(work_plain, election.lock)
    elif "plain" in options:
        with lock:
            work_plain(lock)
    elif "asyncio" in options:
        asyncio.run(hold_async(timeout))
    else:
        with lock.hold(timeout) as lease:
            work(lease.token, lease.stopping)


def start_jobs(jobs):
    while line := job_lines.get():
        threading.Thread(target=lambda it: report(jobs.run(*it.split())), args=(line,), daemon=True).start()


def conclude(action, *arguments):
    results = {WorkFailed: "failed", LockLost: "lost", NotAcquired: "busy", IncompatiblePath: "refused"}
    results |= {Stopped: "stopped", Unavailable: "unavailable"}
    try:
        action(*arguments)
        report("result ok")
    except tuple(results) as error:
        report(f"result {results[type(error)]}")


def client_settings():
    settings = {}
    if int(timeout_ms):
        settings.update(timeout=int(timeout_ms) / 1000, connection_retry={"max_tries": -1, "max_delay": 0.5})
    if own := os.environ.get("QUORATE_CERT"):
        settings.update(use_ssl=True, ca=os.environ["QUORATE_CA"], certfile=own, keyfile=own)
    if login := os.environ.get("QUORATE_AUTH"):
        _, user, password = login.split(":")
        settings.update(sasl_options={"mechanism": "DIGEST-MD5", "username": user, "password": password})
    return settings


def main():
    threading.Thread(target=read_commands, daemon=True).start()
    if token := os.environ.get("QUORATE_LOCK_TOKEN"):
        # The command that `quorate lock` or `quorate elect` runs. It exits without finalizing, while a thread reads.
        stopping = threading.Event()
        signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=stopping.set).start())
        try:
            work(token, stopping)
        except WorkFailed:
            os._exit(1)
        os._exit(0)
    if "connect" in options:
        client = quorate_locks.connect(connect, **({"timeout": int(timeout_ms) / 1000} if int(timeout_ms) else {}))
    else:
        client = KazooClient(connect, **client_settings())
        client.start(timeout=120)
    threading.Thread(target=start_jobs, args=(Jobs(client, options, identity, witness),), daemon=True).start()
    report("ready")
    settings = {"identity": identity, "kazoo_names": "kazoo" in options}
    if "idle" in options:
        settings["delete_when_idle"] = True
    if "tolerate" in options:
        settings["exit_on_overrun"] = False
    if "elect" in options:
        conclude(lead, Election(client, path, **settings))
    else:
        lock = client.Lock(path, identity) if "plain" in options else Lock(client, path, **settings)
        for _ in range(int(rounds)):
            conclude(hold, client, lock)
    threading.Event().wait()


main()
