"""A kazoo Election candidate for run.py: candidate.py SERVER PATH SESSION_MS [TICKET_FILE]

Once it leads, it prints CLOCK_MONOTONIC in nanoseconds and its process ID. It exits at the end of its input.
"""

import os
import sys
import time

from kazoo.client import KazooClient


def lead() -> None:
    print(time.clock_gettime_ns(time.CLOCK_MONOTONIC), os.getpid(), flush=True)
    sys.stdin.read()


def main(server: str, path: str, session_ms: str, ticket_file: str | None = None) -> None:
    client = KazooClient(server, timeout=int(session_ms) / 1000)
    client.start(timeout=60)
    if ticket_file:
        session, password = client.client_id
        with open(os.open(ticket_file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
            # kazoo's session ID is signed.
            print(f"{session % 2**64:x}-0-{password.hex()}", file=file)
    client.Election(path).run(lead)


if __name__ == "__main__":
    main(*sys.argv[1:])
