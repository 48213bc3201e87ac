"""SASL: who logs in, who does not, and what ACLs make of it."""

import queue

from kazoo.client import KazooClient
from kazoo.security import make_acl

from script import DIRECT, LIMIT, close, connect, step


def log_in(username, password):
    return {"mechanism": "DIGEST-MD5", "username": username, "password": password}


alice = connect(sasl_options=log_in("alice", "secret of alice"))
step("create for alice", alice.create, "/alice", b"x", acl=[make_acl("sasl", "alice", all=True)])
step("create for bob", alice.create, "/bob", b"x", acl=[make_acl("sasl", "bob", read=True)])
step("create for who I am", alice.create, "/auth", b"x", acl=[make_acl("auth", "", all=True)])
step("ACL of that", alice.get_acls, "/auth")
step("an ill-formed principal", alice.create, "/ill", b"", acl=[make_acl("sasl", "a@b@c", all=True)])
step("read one's own", alice.get, "/alice")
step("read another's", alice.get, "/bob")

bob = connect(sasl_options=log_in("bob", 'b"\\, x'))
step("bob reads his", bob.get, "/bob")
step("bob writes what he may read", bob.set, "/bob", b"")
step("bob reads alice's", bob.get, "/alice")

# To ZooKeeper this user is every other one.
everybody = connect(sasl_options=log_in("super", "s"))
step("super reads alice's", everybody.get, "/alice")
step("super writes what bob may read", everybody.set, "/bob", b"")

root = connect(sasl_options=log_in("root", "r"))
step("a superuser writes what bob may read", root.set, "/bob", b"")

nobody = connect()
step("nobody reads alice's", nobody.get, "/alice")


def refused(**credentials):
    """Kazoo notes the refusal. Its `start` calls one that comes at once a timeout."""
    client = KazooClient(hosts=DIRECT, timeout=30.0, **credentials)
    ends = queue.Queue()
    client.add_listener(lambda state: ends.put(client.client_state) if state == "LOST" else None)
    client.start_async()
    try:
        return ends.get(timeout=LIMIT)
    finally:
        close(client)


step("a wrong password", refused, sasl_options=log_in("alice", "guess"))
step("an unknown user", refused, sasl_options=log_in("eve", "guess"))
step("as older programs say it", refused, auth_data=[("sasl", "alice:guess")])

for client in (alice, bob, everybody, root, nobody):
    close(client)
