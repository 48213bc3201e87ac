"""A login where nobody can log in: it ends, and others are served."""

import threading

from kazoo.client import KazooClient, KazooState

from script import DIRECT, await_event, close, connect, step


def log_in():
    client = KazooClient(DIRECT, sasl_options={"mechanism": "DIGEST-MD5", "username": "alice", "password": "guess"})
    ended = threading.Event()
    client.add_listener(lambda state: ended.set() if state == KazooState.LOST else None)
    # `start` calls it a timeout if the refusal comes before it has looked.
    client.start_async()
    try:
        await_event(ended, "the refusal")
        client.get("/")
    finally:
        close(client)


step("who logs in", log_in)
nobody = connect()
step("who does not", lambda: nobody.exists("/") is not None)
close(nobody)
