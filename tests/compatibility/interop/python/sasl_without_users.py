"""A login where nobody can log in: it ends, and others are served."""

import queue

from kazoo.client import KazooClient, KazooState

from script import DIRECT, LIMIT, close, connect, step


def log_in():
    client = KazooClient(DIRECT, sasl_options={"mechanism": "DIGEST-MD5", "username": "alice", "password": "guess"})
    asked = queue.Queue()
    # A moment later kazoo has forgotten why its connection is closed.
    client.add_listener(lambda state: asked.put(client.get_async("/")) if state == KazooState.LOST else None)
    # `start` calls it a timeout if the refusal comes before it has looked.
    client.start_async()
    try:
        asked.get(timeout=LIMIT).get()
    finally:
        close(client)


step("who logs in", log_in)
nobody = connect()
step("who does not", lambda: nobody.exists("/") is not None)
close(nobody)
