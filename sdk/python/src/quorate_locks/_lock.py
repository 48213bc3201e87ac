"""The lock, as a context manager for threads and for asyncio."""

import math
import threading
from typing import Literal

from kazoo.client import KazooClient

from . import _layout
from ._hold import Hold
from ._target import Target, choose_naming
from ._tenure import Tenure


class Lock:
    """A distributed lock on a started kazoo client. Threads and tasks can share it. It is not reentrant.

    `identity` names the holder in `quorate who`, and defaults to the host name and process ID. The locks of kazoo,
    Curator and go-zookeeper wait for this one, unless `naming` selects only some of them; `kazoo_names` means
    `naming="kazoo"`. The process exits with code 123 if work is still running when its lease has ended; if the store
    checks tokens, `exit_on_overrun=False` only logs that. With `delete_when_idle`, a missing znode is created as a
    container. With `leave_silent_server`, the client moves away from a server that hangs while this lock is held or
    awaited.
    """

    def __init__(
        self,
        client: KazooClient,
        path: str,
        *,
        identity: str | None = None,
        kazoo_names: bool = False,
        exit_on_overrun: bool = True,
        naming: Literal["curator", "kazoo", "java-recipe"] | None = None,
        delete_when_idle: bool = False,
        leave_silent_server: bool = True,
    ) -> None:
        names = choose_naming(_layout.LOCK, naming, kazoo_names)
        self._target = Target(
            client, path, _layout.LOCK, names, identity, exit_on_overrun, leave_silent_server, delete_when_idle
        )

    def hold(self, timeout: float | None = None, *, cancel: threading.Event | None = None) -> Hold:
        """Holds the lock during a `with` or `async with` block.

        Entering raises `NotAcquired` after waiting `timeout` seconds for another holder; 0 tries once. If the ensemble
        does not respond, it raises `Unavailable` after `timeout` or one session timeout, whichever is longer. It raises
        `Stopped` if `cancel` is set first. Leaving raises `LockLost` if the lock may have been lost before the block
        ended, and otherwise `Stopped` if the block has seen its stop signal.
        """
        if timeout is not None and not timeout >= 0:
            raise ValueError(f"the timeout {timeout} is not valid: pass seconds, 0 to try once, or None")
        return Hold(Tenure(self._target, cancel), None if timeout == math.inf else timeout)

    def shutdown(self) -> None:
        """Signals this object's holder, and makes its current and later waits raise `Stopped`.

        Returns immediately. A signal handler may call this.
        """
        self._target.is_shut_down = True
