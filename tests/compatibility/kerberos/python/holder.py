"""One kazoo session that logs in with the credential cache. It understands the commands of java/Holder.java."""

import sys

import puresasl.client
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.security import CREATOR_ALL_ACL


class AtLocalhost(puresasl.client.SASLClient):
    """Test servers have loopback addresses without names, and kazoo has no option for the service's host."""

    def __init__(self, host, **options):
        super().__init__("localhost", **options)


def execute(client, verb, path):
    try:
        if verb == "create":
            client.create(path, acl=CREATOR_ALL_ACL, ephemeral=True)
        client.set(path, b"x")
        return f"{client.client_id[0]} {client.get_acls(path)[0][0].id.id}"
    except KazooException as error:
        return type(error).__name__.removesuffix("Error").upper()


def main():
    puresasl.client.SASLClient = AtLocalhost
    retry = {"max_tries": -1, "max_delay": 0.5}
    client = KazooClient(sys.argv[1], timeout=60, sasl_options={"mechanism": "GSSAPI"}, connection_retry=retry)
    client.start(timeout=60)
    for line in sys.stdin:
        _, verb, path = line.split()
        print("holder", execute(client, verb, path), flush=True)


main()
