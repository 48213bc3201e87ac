"""What one client's contenders for a path share. Only the loop's thread uses this.

A few waiters have znodes, and the rest queue here in order, so the cost of a handover does not depend on their number.
"""

import math
from collections import OrderedDict
from dataclasses import dataclass, field
from weakref import WeakSet, WeakValueDictionary

from ._layout import Child, Record, tag_of_identity, tag_of_name
from ._loop import Signal

_SEATS = 8
# Seats are refilled together, so that the creates share a commit instead of each delaying a handover.
_REFILL_AT = 2
# Idle lines beyond this number are forgotten, which costs their next contender one round trip.
_IDLE_MAX = 1024
# Forgetting an identity costs one read.
_IDENTITIES_MAX = 256


@dataclass
class Neighbour:
    """A znode of this client. The client's other contenders need no request to watch it or to hand over to it."""

    identity: str
    followers: WeakSet[Signal] = field(default_factory=WeakSet)
    # The record by which its predecessor has granted it the lock.
    grant: Record | None = None


class Line:
    """A waiter is represented by the signal that wakes it, and needs a seat to create its znode."""

    def __init__(self) -> None:
        self.seated: set[Signal] = set()
        # The seated waiters that have found another contender ahead.
        self.blocked: set[Signal] = set()
        self._standing: OrderedDict[Signal, None] = OrderedDict()
        # The path is known to exist and to belong to this recipe.
        self.is_checked = False
        self.has_warned = False
        # The latest list of contenders, and the children that were found to be nested locks.
        self.queue: list[Child] = []
        self.nested: set[str] = set()
        self.neighbours: dict[str, Neighbour] = {}
        self.handed_over_at = -math.inf

    def forget(self, name: str) -> None:
        """Makes the followers of a znode query the server, because it is gone or its owner no longer watches it."""
        if neighbour := self.neighbours.pop(name, None):
            for follower in neighbour.followers:
                follower.set()

    def join(self, waiter: Signal) -> None:
        if len(self.seated) < _SEATS and not self._standing:
            self.seated.add(waiter)
        else:
            self._standing[waiter] = None

    def leave(self, waiter: Signal) -> None:
        self._standing.pop(waiter, None)
        self.seated.discard(waiter)
        if len(self.seated) > _REFILL_AT:
            return
        while self._standing and len(self.seated) < _SEATS:
            first, _ = self._standing.popitem(last=False)
            self.seated.add(first)
            first.set()


class Identities:
    """The identities of earlier successors, by the tag in their names."""

    def __init__(self) -> None:
        self._by_tag: OrderedDict[str, str] = OrderedDict()

    def get(self, name: str) -> str | None:
        return self._by_tag.get(tag_of_name(name))

    def add(self, identity: str) -> None:
        self._by_tag[tag_of_identity(identity)] = identity
        if len(self._by_tag) > _IDENTITIES_MAX:
            self._by_tag.popitem(last=False)


class Lines:
    def __init__(self) -> None:
        self._all: WeakValueDictionary[tuple[str, str], Line] = WeakValueDictionary()
        self._recent: OrderedDict[Line, None] = OrderedDict()

    def get(self, path: str, recipe: str) -> Line:
        line = self._all.get((path, recipe)) or self._all.setdefault((path, recipe), Line())
        self._recent[line] = None
        self._recent.move_to_end(line)
        if len(self._recent) > _IDLE_MAX:
            self._recent.popitem(last=False)
        return line
