"""What the kazoo scripts share: a transcript line per step, marks, bounded waits, the proxy."""

import socket
import sys
import threading

from kazoo.client import KazooClient
from kazoo.protocol.states import ZnodeStat

DIRECT, PROXIED, CONTROL = sys.argv[1:4]
LIMIT = 20
_lock = threading.Lock()


def say(line):
    with _lock:
        print(line, flush=True)


def show(value):
    if isinstance(value, ZnodeStat):
        return (
            f"[c={{zxid:{value.czxid}}} m={{zxid:{value.mzxid}}} p={{zxid:{value.pzxid}}}"
            f" v={value.version},{value.cversion},{value.aversion}"
            f" owner={{session:{value.ephemeralOwner}}} length={value.dataLength} children={value.numChildren}"
            f" times={{time:{value.ctime}}}/{{time:{value.mtime}}}]"
        )
    if isinstance(value, bytes) and len(value) > 200:
        return f"{len(value)} bytes"
    if isinstance(value, list):
        if all(isinstance(one, str) for one in value):
            value = sorted(value)
        return "[" + ", ".join(show(one) for one in value) + "]"
    if isinstance(value, tuple) and not hasattr(value, "_fields"):
        return "(" + ", ".join(show(one) for one in value) + ")"
    if isinstance(value, Exception):
        return f"error {type(value).__name__}"
    return repr(value) if not isinstance(value, str) else value


def step(label, call, *args, **kwargs):
    """Runs one step and prints what it returns, or the class of its error."""
    try:
        result = call(*args, **kwargs)
    except Exception as error:  # noqa: BLE001 - every error is part of the transcript
        result = error
    say(f"{label}: {show(result)}")
    return result


def connect(hosts=DIRECT, timeout=30.0, **kwargs):
    client = KazooClient(hosts=hosts, timeout=timeout, **kwargs)
    client.start(timeout=LIMIT)
    return client


def close(client):
    client.stop()
    client.close()


def await_event(event, what):
    if not event.wait(LIMIT):
        raise RuntimeError("not in time: " + what)


class Events:
    """A watcher that keeps its events until they are asked for."""

    def __init__(self, name):
        self.name = name
        self.seen = []
        self.changed = threading.Condition()

    def __call__(self, event):
        with self.changed:
            self.seen.append(f"{event.type} {event.state} {event.path}")
            self.changed.notify_all()

    def print_all(self, client, at_least=0):
        """Prints what has come; what the server sent before the sync's answer has been delivered."""
        client.sync("/")
        done = threading.Event()
        client.handler.dispatch_callback(_Callback(done))
        await_event(done, "callbacks")
        with self.changed:
            if not self.changed.wait_for(lambda: len(self.seen) >= at_least, LIMIT):
                raise RuntimeError(f"{self.name}: not enough events: {self.seen}")
            for line in self.seen:
                say(f"{self.name} event: {line}")
            self.seen.clear()


class _Callback:
    """What kazoo's handler queues behind the watch callbacks before it."""

    type = "watch"
    args = ()

    def __init__(self, done):
        self.func = done.set


def proxy(command):
    host, port = CONTROL.rsplit(":", 1)
    with socket.create_connection((host, int(port)), timeout=LIMIT) as control:
        control.sendall(command.encode() + b"\n")
        if control.makefile().readline() != "done\n":
            raise RuntimeError("the proxy refuses " + command)
