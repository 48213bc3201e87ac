"""A lock or election, and the validated options with which this process contends for it."""

import contextlib
import os
import re
import socket
from dataclasses import dataclass

from kazoo.client import KazooClient

from . import _layout
from ._errors import UnusableClient
from ._runtime import Runtime


def choose_naming(recipe: str, naming: str | None, kazoo_names: bool) -> str | None:
    choices = list(_layout.NAMINGS[recipe])
    if naming is not None and naming not in choices:
        raise ValueError(f"the naming {naming!r} is not valid for this {recipe}: use one of {choices}")
    if kazoo_names and naming not in (None, "kazoo"):
        raise ValueError(f"kazoo_names conflicts with naming={naming!r}: omit one of them")
    return "kazoo" if kazoo_names else naming


def check_path(path: str) -> None:
    if not re.fullmatch(r"(/[^/]+)+", path):
        raise ValueError(f"{path!r} is not a valid lock path: use an absolute path such as /locks/report")


@dataclass
class Target:
    client: KazooClient
    path: str
    recipe: str
    naming: str | None
    chosen_identity: str | None
    must_exit: bool
    may_leave: bool
    is_container: bool = False
    # Tenures poll this flag, so that a signal handler can set it without taking a mutex.
    is_shut_down: bool = False

    def __post_init__(self) -> None:
        check_path(self.path)
        if self.chosen_identity and _layout.REQUEST.match(self.chosen_identity):
            raise ValueError(f"the identity {self.identity!r} is reserved for requests to holders: choose another")
        if self.is_container and self.naming == "kazoo":
            reason = "kazoo's Lock creates the znode only once"
            raise ValueError(f"delete_when_idle conflicts with kazoo's names, because {reason}: omit one of them")
        # Starts the heartbeat early, because the first confirmation takes time on ZooKeeper. Only use is an error.
        with contextlib.suppress(UnusableClient):
            Runtime.of(self.client, self.path).start()

    @property
    def identity(self) -> str:
        return self.chosen_identity or f"{socket.gethostname()}:{os.getpid()}"

    @property
    def has_latch_key(self) -> bool:
        return self.recipe == _layout.ELECTION and not self.naming

    def is_same(self, other: Target) -> bool:
        """Returns true if both are known to be one znode."""
        ours, theirs = self.client, other.client
        return ours.chroot + self.path == theirs.chroot + other.path and set(ours.hosts) == set(theirs.hosts)
