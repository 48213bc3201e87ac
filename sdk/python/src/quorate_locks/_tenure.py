"""The state of one acquisition, shared by the work and its contender: the stop signal, the loss and the result."""

import asyncio
import math
import os
import threading
import traceback
from collections.abc import Awaitable, Callable
from types import FrameType
from typing import Any

from kazoo.client import KazooClient

from . import _overrun
from ._callback import StopCallback
from ._errors import LockLost, Stopped
from ._layout import LOCK
from ._loop import Latch, Signal, log, now, start_thread
from ._runtime import Runtime
from ._session import END, STOP
from ._target import Target

RELEASED, FAILED, UNCONFIRMED, SHUT_DOWN = "released", "failed", "unconfirmed", "shut_down"
GAVE_UP = "the contender gave up before its work started"
TAKEN = "another contender holds it or is ahead in the queue"
QUEUED = "other contenders of this client are ahead in the queue"
# After this much silence from the server, a lock is no longer known to be taken.
SILENT_S = 1.0
# How long a cancelled caller waits for its release, which then continues in the background.
_PROMPT_S = 0.25


class StopSignal(threading.Event):
    """An event that notes whether the work has seen it set. The library itself reads `is_sent`."""

    was_seen = False

    @property
    def is_sent(self) -> bool:
        return super().is_set()

    def is_set(self) -> bool:
        return self._note(super().is_set())

    def wait(self, timeout: float | None = None) -> bool:
        return self._note(super().wait(timeout))

    def _note(self, is_set: bool) -> bool:
        if is_set:
            self.was_seen = True
        return is_set


class Tenure:
    def __init__(self, target: Target, cancel: threading.Event | None = None, client: KazooClient = None) -> None:
        """`client` holds the lock in place of the target's own."""
        self.target, self.runtime, self._cancel = target, Runtime.of(client or target.client, target.path), cancel
        self.session = self.runtime.session
        # The contender sets these before it opens `decided`.
        self.token = self.owner = 0
        self.node = ""
        # When the create of that znode was sent.
        self.queued_at = 0.0
        self.error: Exception | None = None
        self.obstacle = "the servers are responding too slowly"
        # The lock is granted or the attempt is over; the contender's znode is deleted.
        self.decided, self.left = Latch(), Latch()
        self.stopping = StopSignal()
        # The time limit has passed, so the contender must not wait for another one.
        self.is_late = False
        # When an outage was last logged as the reason for this wait. It never is for a lock with a time limit.
        self.explained_at = math.inf
        self.has_begun = self.has_ended = False
        # Wakes the contender.
        self.wake = Signal(self.runtime.loop)
        self.on_stop: Callable[[], None] | None = None
        # A job's first step, which returns true if the contender must only try the lock.
        self.before_queue: Callable[[], Awaitable[bool]] | None = None
        # A job's last step, which must not raise, and for that step, why the work has not run to its end.
        self.before_release: Callable[[], Awaitable[None]] | None = None
        self.failure = ""
        self.callbacks: set[StopCallback] = set()
        # The calls of `to_thread` that have not returned.
        self.threads: set[asyncio.Future[Any]] = set()
        # Where the block runs.
        self.event_loop: asyncio.AbstractEventLoop | None = None
        self.frame: FrameType | None = None
        self.thread = 0
        self.task: object = None
        # Blocks whose loss stops this one; those whose stop signal does too; those whose loss only prevents its start.
        self.enclosing: list[Tenure] = []
        self.followed: list[Tenure] = []
        self.inherited: list[Tenure] = []
        self.stopped_by: Tenure | None = None
        # The lease has ended or is about to.
        self.is_endangered = False
        self.cause = self.reason = self.loss = ""
        self.is_signalled = self.is_overdue = False
        self._signalled_at = self._lost_at = self._supervised_at = now()
        self._closed_ensembles = _overrun.closed_ensembles
        self._is_cut_short = False
        self._mutex = threading.RLock()

    @property
    def is_losing(self) -> bool:
        """True if this lease, or one around it, has ended or is about to."""
        leases = (it for it in (self, *self.enclosing) if not it.has_ended)
        return any(it.is_endangered or it.cause == UNCONFIRMED for it in leases)

    def add_callback(self, function: Callable[[], object]) -> StopCallback:
        with self._mutex:
            callback = StopCallback(function, self.target.path, self.callbacks, self._mutex)
            if self.stopping.is_sent and not self.has_ended:
                self.signal()
            return callback

    def remove_callbacks(self) -> list[Latch]:
        """Returns latches that open when the running callbacks have returned."""
        return [callback._remove() for callback in self.callbacks.copy()]

    def signal(self) -> None:
        with self._mutex:
            self.stopping.set()
            for callback in self.callbacks.copy():
                # A call that the callback aborts may return normally.
                self.stopping.was_seen = True
                callback._fire()

    def stop(self, cause: str, reason: str) -> None:
        """Sends the stop signal, or ends the wait for the lock. The first reason counts."""
        with self._mutex:
            if self.cause:
                return
            self.cause, self.reason, self.is_signalled = cause, reason, True
            self._signalled_at = now()
            # The event loop must learn of the signal before a thread that obeys it has returned.
            if self.on_stop:
                self.on_stop()
            self.signal()
        self.decided.open()

    def lose(self, reason: str, ago_s: float = 0.0) -> None:
        with self._mutex:
            if not self.loss:
                self.loss, self._lost_at = reason, now() - ago_s
            self.stop(UNCONFIRMED, reason)

    def check(self) -> None:
        """Sends the stop signal if it is due, here and in the enclosing blocks."""
        for tenure in reversed([self, *self._outers()]):
            tenure._update()

    def _outers(self) -> list[Tenure]:
        return self.enclosing if self.has_begun else self.enclosing + self.inherited

    def _update(self) -> None:
        with self._mutex:
            if self.has_ended:
                return
            self.is_endangered = bool(self.token) and self._apply_deadlines()
            if self.target.is_shut_down:
                self.stop(SHUT_DOWN, "the process is shutting down")
            elif self._cancel and not self.has_begun and self._cancel.is_set():
                self.stop(SHUT_DOWN, "the wait was cancelled")
            for outer in reversed(self._outers()):
                self._follow(outer)
            # An earlier, orderly stop may have left a job's task running.
            if self.on_stop and self.is_signalled and self.is_losing:
                self.on_stop()

    def _apply_deadlines(self) -> bool:
        """Returns true if the lease has ended or is about to."""
        age = self.session.age(self.owner)
        if self.session.has_ended(self.owner):
            self.lose("the session has ended")
        elif age >= END:
            self.lose("the session was not confirmed within its timeout", (age - END) * self.session.timeout_s)
        elif age >= STOP:
            self.stop(UNCONFIRMED, "the session was not confirmed within two thirds of its timeout")
        return bool(self.loss) or age >= STOP

    def _follow(self, outer: Tenure) -> None:
        is_due = outer.is_endangered or (outer in self.followed and outer.stopping.is_sent)
        if is_due and not (self.cause or outer.has_ended):
            self.stopped_by = outer
            self.stop("requested", f"the enclosing work under {outer.target.path} is stopping")

    def supervise(self) -> None:
        """Sends the stop signal if it is due, and reports an overrun. It never blocks."""
        self._update()
        with self._mutex:
            at, timeout_s = now(), self.session.timeout_s
            self._signalled_at = _overrun.skip_pause(self._signalled_at, self._supervised_at, at, timeout_s)
            self._supervised_at = at
            if not self.loss or self.is_overdue:
                return
            due = _overrun.deadline(self._signalled_at, self._lost_at, timeout_s)
            self.is_overdue = self._is_running() and at >= due
        if self.is_overdue:
            self._report_overrun()

    def _is_running(self) -> bool:
        """A task of a closed event loop never runs again, but its threads may."""
        is_dropped = self.event_loop and self.event_loop.is_closed() and not self.threads
        return self.has_begun and not (self.has_ended or is_dropped)

    def _report_overrun(self) -> None:
        message = f"the work under {self.target.path} is still running after its lease has ended: {self.loss}"
        if self.target.must_exit and self._closed_ensembles == _overrun.closed_ensembles:
            _overrun.end_process(message, self.session.timeout_s)
        start_thread("log", log.error, "%s", message)

    def stop_error(self) -> Stopped:
        if self.loss:
            return LockLost(f"lost {self.target.path}: {self.loss}")
        if self.stopped_by and self.stopped_by.loss:
            return self.stopped_by.stop_error()
        return Stopped(f"stopped the work under {self.target.path}: {self.reason or 'its block has ended'}")

    def end(self, error: BaseException | None) -> float:
        """Records that the work has ended, which starts the release. Returns how many seconds to wait for that."""
        if self.runtime.pid != os.getpid():
            # A forked child is leaving its parent's block.
            self.left.open()
            return 0.0
        if error is not None and self.before_release:
            self.failure = "".join(traceback.format_exception_only(error)).strip()
        with self._mutex:
            self.check()
            self._share_sighting(error)
            # A leader's work is meant to end at the signal.
            self._is_cut_short = self.target.recipe == LOCK and self.is_signalled and self.stopping.was_seen
            if self._is_cut_short:
                self.failure = self.failure or self.reason
            if not self.cause:
                if not self.has_begun:
                    self.cause, self.reason = RELEASED, GAVE_UP
                elif error is None:
                    self.cause, self.reason = RELEASED, "released by the holder"
                elif isinstance(error, Exception):
                    self.cause, self.reason = FAILED, f"the work raised {type(error).__name__}"
                else:
                    self.cause, self.reason = SHUT_DOWN, f"the work was ended by {type(error).__name__}"
            self.has_ended, self.frame, self.task, self.on_stop = True, None, None, None
            # The outer work cannot obey its stop signal while it waits for this release. Its session may be shorter.
            outers = [it for it in self.enclosing + self.inherited if not it.has_ended]
            self.enclosing, self.followed, self.inherited = [], [], []
        self.stopping.set()
        self.runtime.loop.post(self.wake.set)
        if self.loss or (error and self.cause == UNCONFIRMED):
            return 0.0
        if isinstance(error, asyncio.CancelledError | TimeoutError):
            return max(0.0, _PROMPT_S - self.runtime.silence_s)
        if not self.has_begun:
            return max(0.0, SILENT_S - self.runtime.silence_s)
        return min(it._time_until(STOP if outers else END) for it in (self, *outers))

    def _time_until(self, age: float) -> float:
        return max(0.0, age - self.session.age(self.owner)) * self.session.timeout_s

    def _share_sighting(self, error: BaseException | None) -> None:
        """Nested work can learn of a shared signal from any of its leases, or from the inner block's exception."""
        signals = [it.stopping for it in (self, *self.followed) if it.is_signalled]
        if isinstance(error, Stopped) or any(it.was_seen for it in signals):
            for it in signals:
                it.was_seen = True

    def conclude(self, error: BaseException | None) -> None:
        """Decides the result of every entry point: raises unless the work ran to its end while the lock was held."""
        if not self.left.is_open and error is None and not self.loss:
            if self.session.has_ended(self.owner) and self.session.age(self.owner) < 1:
                self.lose("the session was ended before the release")
            else:
                log.warning("cannot reach a server to release %s; retrying in the background", self.target.path)
        if self.loss and (error is None or isinstance(error, Exception)):
            raise self.stop_error() from error
        if self.loss:
            # A cancellation or an exit must propagate.
            log.error("%s", self.stop_error())
        elif self._is_cut_short and error is None:
            raise self.stop_error()
