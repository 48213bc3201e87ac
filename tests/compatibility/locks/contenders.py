"""kazoo contenders for run.py, with the same arguments, input and output as Contenders.java."""

import os
import sys
import threading

from kazoo.client import KazooClient


def report(line: str) -> None:
    # A single write keeps the lines of concurrent threads apart.
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def contend(name: str, recipe: str, path: str) -> None:
    client = KazooClient(sys.argv[1], timeout=int(sys.argv[2]) / 1000)
    client.start(timeout=60)
    session, password = client.client_id
    # kazoo's session ID is signed.
    report(f"{name} ticket {session % 2**64:x}-0-{password.hex()}")

    def hold() -> None:
        report(f"{name} holds")
        threading.Event().wait()

    if recipe == "election":
        client.Election(path, name).run(hold)
    elif recipe == "semaphore":
        with client.Semaphore(path, name, max_leases=2):
            hold()
    elif recipe == "lock":
        with client.Lock(path, name):
            hold()
    else:
        raise ValueError(f"unknown recipe: {recipe}")


if __name__ == "__main__":
    for request in sys.stdin:
        threading.Thread(target=contend, args=request.split(), daemon=True).start()
