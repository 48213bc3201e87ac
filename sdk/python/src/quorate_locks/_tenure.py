"""The state of one acquisition, shared by the work and its contender: the stop signal, the loss and the result."""

import contextlib
import logging
import os
import re
import socket
import threading
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError

from kazoo.client import KazooClient

from . import _layout
from ._errors import LockLost, Stopped
from ._session import END, STOP, Session, now

log = logging.getLogger("quorate_locks")

UNCONFIRMED, SHUT_DOWN = "unconfirmed", "shut_down"
# The code with which `quorate lock` reports a lost lock.
_EXIT_CODE = 123


class Target:
    """A lock or election, and the options with which this process contends for it."""

    def __init__(
        self, client: KazooClient, path: str, recipe: str, identity: str | None, kazoo_names: bool, must_exit: bool
    ) -> None:
        if not re.fullmatch(r"(/[^/]+)+", path):
            raise ValueError(f"{path!r} is not a valid lock path: use an absolute path such as /locks/report")
        if identity and _layout.REQUEST.match(identity):
            raise ValueError(f"the identity {identity!r} is reserved for requests to holders: choose another")
        self.client, self.path, self.recipe, self.must_exit = client, path, recipe, must_exit
        self.identity = identity or f"{socket.gethostname()}:{os.getpid()}"
        self.pattern = "__lock__" if kazoo_names else "lock-" if recipe == _layout.LOCK else "latch-"
        # The path is known to exist and to belong to this recipe.
        self.is_checked = False
        # Starts the heartbeat early, because the first confirmation takes time on ZooKeeper.
        Session.of(client)


class Latch(Future[None]):
    """An event that both threads and asyncio can wait for, and that neither can cancel."""

    def __init__(self) -> None:
        super().__init__()
        self.set_running_or_notify_cancel()

    def open(self) -> None:
        with contextlib.suppress(InvalidStateError):
            self.set_result(None)

    def wait(self, timeout_s: float | None) -> None:
        with contextlib.suppress(TimeoutError):
            self.result(timeout_s)


class Tenure:
    def __init__(self, target: Target) -> None:
        self.target, self.session = target, Session.of(target.client)
        # The contender sets these before it opens `decided`.
        self.token = self.owner = 0
        self.error: Exception | None = None
        self.obstacle = "no server has responded"
        # The lock is granted or the attempt is over; the contender's znode is deleted.
        self.decided, self.left = Latch(), Latch()
        self.stopping, self.ended = threading.Event(), threading.Event()
        # Wakes the contender.
        self.wake = threading.Event()
        self.on_stop: Callable[[], None] = lambda: None
        self.cause = self.reason = self.loss = ""
        self.is_signalled = self.is_overdue = False
        self._lost_at = 0.0
        self._mutex = threading.RLock()

    def stop(self, cause: str, reason: str) -> None:
        """Sends the stop signal, or ends the wait for the lock. The first reason counts."""
        with self._mutex:
            if self.cause:
                return
            self.cause, self.reason, self.is_signalled = cause, reason, True
            self.stopping.set()
            self.on_stop()
        self.decided.open()

    def lose(self, reason: str, ago_s: float = 0.0) -> None:
        with self._mutex:
            if not self.loss:
                self.loss, self._lost_at = reason, now() - ago_s
            self.stop(UNCONFIRMED, reason)

    def check(self) -> None:
        """Applies the lease's deadlines."""
        with self._mutex:
            if self.ended.is_set() or not self.token:
                return
            age = self.session.age(self.owner)
            if self.session.has_ended(self.owner):
                self.lose("the session has ended")
            elif age >= END:
                self.lose("the session was not confirmed within its timeout", (age - END) * self.session.timeout_s)
            elif age >= STOP:
                self.stop(UNCONFIRMED, "the session was not confirmed within two thirds of its timeout")

    def supervise(self) -> None:
        """Applies the deadlines until the work ends, and reports an overrun. It never waits for the network."""
        while not self.is_overdue:
            if self.ended.wait(min(self.session.timeout_s / 100, 0.1)):
                return
            with self._mutex:
                self.check()
                is_late = bool(self.loss) and now() - self._lost_at >= self.session.timeout_s / 24
                self.is_overdue = is_late and not self.ended.is_set()
        message = f"the work under {self.target.path} is still running after its lease has ended: {self.loss}"
        if self.target.must_exit:
            try:
                # Standard error may be a full pipe.
                report = threading.Thread(target=os.write, args=(2, f"{message}; exiting\n".encode()), daemon=True)
                report.start()
                report.join(self.session.timeout_s / 100)
            finally:
                os._exit(_EXIT_CODE)
        log.error("%s", message)

    def stop_error(self) -> Stopped:
        if self.loss:
            return LockLost(f"lost {self.target.path}: {self.loss}")
        return Stopped(f"stopped the work under {self.target.path}: {self.reason or 'its block has ended'}")

    def end(self, error: BaseException | None) -> float:
        """Records that the work has ended, which starts the release. Returns how many seconds to wait for that."""
        with self._mutex:
            self.check()
            if not self.cause:
                if error is None:
                    self.cause, self.reason = "released", "released by the holder"
                elif isinstance(error, Exception):
                    self.cause, self.reason = "failed", f"the work raised {type(error).__name__}"
                else:
                    self.cause, self.reason = SHUT_DOWN, f"the work was ended by {type(error).__name__}"
            self.ended.set()
        self.wake.set()
        if self.loss or (error and self.cause == UNCONFIRMED):
            return 0.0
        if not self.token:
            return 1.0 if self.session.connected_id else 0.0
        return max(0.0, END - self.session.age(self.owner)) * self.session.timeout_s

    def conclude(self, error: BaseException | None) -> None:
        """Decides the result of every entry point: raises if the lock may have been lost before the work ended."""
        if not self.left.done() and error is None and not self.loss:
            if self.session.has_ended(self.owner) and self.session.age(self.owner) < 1:
                self.lose("the session was ended before the release")
            else:
                log.warning("cannot reach a server to release %s; retrying in the background", self.target.path)
        if self.loss and (error is None or isinstance(error, Exception)):
            raise self.stop_error() from error
