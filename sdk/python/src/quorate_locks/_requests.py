"""Sends the contenders' requests in order, without delaying the heartbeat or suppressing kazoo's ping.

Only the loop's thread calls this. Paths include the chroot.
"""

import math
from collections import deque
from collections.abc import Generator
from functools import partial
from typing import Any
from weakref import WeakSet, WeakValueDictionary

from kazoo import exceptions

from ._connection import Call, Connection, Watcher
from ._loop import Loop, Signal, now
from ._silence import PROBE

TRANSIENT = (
    exceptions.ConnectionLoss,
    exceptions.SessionExpiredError,
    exceptions.SessionMovedError,
    exceptions.OperationTimeoutError,
    exceptions.NotReadOnlyCallError,
    exceptions.ThrottledOpError,
)
# A heartbeat queues behind at most this many requests. Further ones wait in the backlog, and so do their contenders.
_IN_FLIGHT_MAX = 128


class Response:
    def __init__(self, call: Call, done: Signal) -> None:
        self._call, self._done = call, done

    def __await__(self) -> Generator[Any, None, Any]:
        yield from self._done.wait().__await__()
        return self._call.get()


class _Watch(Watcher):
    """Wakes the contenders that watch one znode. kazoo cannot remove a watch, so those that give up must share it."""

    def __init__(self, loop: Loop) -> None:
        self.wakes = wakes = WeakSet[Signal]()

        def fire() -> None:
            for wake in wakes:
                wake.set()

        super().__init__(partial(loop.post, fire))


class Requests:
    def __init__(self, connection: Connection, loop: Loop) -> None:
        self._connection, self._loop = connection, loop
        self._backlog: deque[tuple[Signal, Call]] = deque()
        self._in_flight: dict[Signal, Call] = {}
        self._watches: WeakValueDictionary[tuple[type, str], _Watch] = WeakValueDictionary()
        # When the oldest unanswered request was sent. Any thread may read this.
        self.oldest_at = math.inf

    def send(self, request: object) -> Response:
        done = Signal(self._loop)
        call = Call(request, partial(self._loop.post, partial(self._complete, done)))
        self._backlog.append((done, call))
        self._flush()
        return Response(call, done)

    def read(self, kind: type, path: str, wake: Signal | None = None) -> Response:
        """Sends a read. A later change, or a disconnection, sets `wake`."""
        watch = None
        if wake:
            watch = self._watches.setdefault((kind, path), _Watch(self._loop))
            watch.wakes.add(wake)
        return self.send(kind(path, watch))

    def fail_dropped(self) -> None:
        for call in self._in_flight.values():
            self._connection.fail_if_dropped(call)

    def _complete(self, done: Signal) -> None:
        del self._in_flight[done]
        self.oldest_at = next(iter(self._in_flight.values())).sent_at if self._in_flight else math.inf
        done.set()
        self._flush()

    def _flush(self) -> None:
        connection = self._connection
        while self._backlog and len(self._in_flight) < _IN_FLIGHT_MAX:
            # kazoo pings, and so detects a dead server, only while it has nothing else to send.
            if now() - max(self.oldest_at, connection.received_at) > connection.negotiated_s * PROBE:
                return
            done, call = self._backlog.popleft()
            self._in_flight[done] = call
            connection.send(call)
            self.oldest_at = min(self.oldest_at, call.sent_at)
