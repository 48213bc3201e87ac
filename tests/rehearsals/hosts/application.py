"""The job that runs under `quorate lock` on the host `ops`: it writes with kazoo until its standard input is closed.

It prints its fencing token, and then the path and zxid of every acknowledged write. It fails if it loses its session.
"""

import os
import select
import sys

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss


def main() -> None:
    certificate = os.environ.get("QUORATE_CERT")
    client = KazooClient(
        os.environ["QUORATE_SERVER"],
        timeout=int(os.environ["QUORATE_LEASE_MS"]) / 1000,
        connection_retry={"max_tries": -1, "max_delay": 0.5},
        use_ssl=certificate is not None,
        ca=os.environ.get("QUORATE_CA"),
        certfile=certificate,
        keyfile=certificate,
    )
    client.start(timeout=60)
    client.create("/jobs/running", ephemeral=True)
    print("token", os.environ["QUORATE_LOCK_TOKEN"], flush=True)
    while not select.select([sys.stdin], [], [], 0.2)[0]:
        try:
            path, stat = client.create("/jobs/done/", sequence=True, include_data=True)
        except ConnectionLoss:
            continue
        print(path, stat.czxid, flush=True)
    # This fails if the first session has ended.
    client.delete("/jobs/running")
    client.stop()


if __name__ == "__main__":
    main()
