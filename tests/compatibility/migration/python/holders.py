"""kazoo's clients that hold what has to outlive their servers.

The commands and the answers are those of java/Holders.java.
"""

import os
import sys
import threading
import time

from kazoo.client import KazooClient
from kazoo.exceptions import BadVersionError, ConnectionClosedError, ConnectionLoss, KazooException
from kazoo.recipe.lock import Lock
from kazoo.recipe.watchers import ChildrenWatch, DataWatch
from kazoo.retry import KazooRetry

SESSION = 240
LIMIT = 90
# Between two attempts, while there is no connection.
PAUSE = 0.02
ROOT = "/writes/kazoo"
SERVERS = sys.argv[1]
_out = threading.Lock()


def say(about, line):
    with _out:
        print(about, line, flush=True)


def fail(details):
    say("state", f"failed {details.exc_value!r}")
    sys.__excepthook__(details.exc_type, details.exc_value, details.exc_traceback)


threading.excepthook = fail


def connect():
    client = KazooClient(SERVERS, timeout=SESSION)
    client.start(timeout=LIMIT)
    return client


def ask(request, *arguments):
    """Asks until there is an answer; only for what may be asked twice."""
    return KazooRetry(max_tries=-1, delay=PAUSE, backoff=1)(request, *arguments)


def session(client):
    ask(client.exists, "/")
    return f"session {client.client_id[0]:x}"


class Contender:
    """Has a lock, or wants it."""

    def __init__(self, name):
        self.name = name
        self.client = connect()
        self.lock = Lock(self.client, "/locks/kazoo", name)
        self.inside = threading.Event()
        threading.Thread(target=self.enter, daemon=True).start()

    def enter(self):
        self.lock.acquire()
        self.inside.set()

    def show(self):
        say(
            "state",
            f"kazoo, {self.name}: {session(self.client)}, {'has' if self.inside.is_set() else 'wants'} the lock",
        )


class Writer:
    """Creates znodes that name their request, and counts by compare-and-set."""

    def __init__(self):
        self.client = connect()
        self.client.create(ROOT, b"0")
        self.marker = 0
        # The version of the counter, and what it says.
        self.value = 0

    def show(self):
        say("state", f"kazoo, writer: {session(self.client)}")

    def begin(self):
        self.ended = False
        self.answered = time.monotonic()
        self.longest = 0
        self.thread = threading.Thread(target=self.write, daemon=True)
        self.thread.start()

    def end(self):
        self.ended = True
        self.thread.join()
        # The last one may have had no answer.
        self.longest = max(self.longest, time.monotonic() - self.answered)
        say("write", f"ended {int(self.longest * 1000)}")

    def write(self):
        while not self.ended:
            self.create()
            self.count()
            time.sleep(PAUSE)

    def acknowledged(self, what):
        now = time.monotonic()
        self.longest = max(self.longest, now - self.answered)
        self.answered = now
        say("write", what)

    def create(self):
        self.marker += 1
        try:
            path = self.client.create(f"{ROOT}/n-", str(self.marker).encode(), sequence=True)
            self.acknowledged(f"created {self.marker} {path}")
        except ConnectionLoss, ConnectionClosedError:
            say("write", f"unknown create {self.marker}")
        except KazooException as error:
            say("write", f"wrong {error!r}")

    def count(self):
        following = self.value + 1
        try:
            self.client.set(ROOT, str(following).encode(), version=self.value)
            self.value = following
            self.acknowledged(f"set {following}")
        except ConnectionLoss, ConnectionClosedError:
            say("write", f"unknown set {following}")
            self.read_again(self.value)
        except BadVersionError:
            # The one before was unknown, and has come late.
            self.read_again(following)
        except KazooException as error:
            say("write", f"wrong {error!r}")

    def read_again(self, least):
        """After a write that may have been done."""
        found = ask(self.client.exists, ROOT).version
        if not least <= found <= self.value + 1:
            say("write", f"wrong version {found} after {self.value}")
        self.value = found


holder = Contender("holder")
if not holder.inside.wait(LIMIT):
    raise RuntimeError("the lock is not free")
holder.client.create("/held/kazoo", ephemeral=True)
DataWatch(
    holder.client,
    "/followed/set",
    lambda data, stat: say("watch", f"/followed/set has version {stat.version}"),
)
ChildrenWatch(
    holder.client,
    "/followed",
    lambda names: say("watch", f"/followed has {','.join(sorted(names))}"),
)
second = Contender("second")
writer = Writer()
say("state", "ready")
for line in sys.stdin:
    command = line.strip()
    if command == "state show":
        holder.show()
        second.show()
        writer.show()
        owner = ask(holder.client.exists, "/held/kazoo").ephemeralOwner
        say("state", f"kazoo, holder: znode of {owner:x}")
        say("state", ".")
    elif command == "state release":
        holder.lock.release()
        if not second.inside.wait(LIMIT):
            raise RuntimeError("nobody gets the lock")
        say("state", "released")
    elif command == "write begin":
        writer.begin()
    elif command == "write end":
        writer.end()
    else:
        raise RuntimeError(f"there is no command {command}")
# Without closing the sessions: the servers may be gone.
os._exit(0)
