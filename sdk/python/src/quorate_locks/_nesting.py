"""Finds the blocks that enclose an acquisition, and recognizes a wait that can never end."""

import asyncio
import inspect
import os
import sys
import threading
from collections.abc import Callable
from contextvars import ContextVar
from types import FrameType

from ._layout import LOCK
from ._tenure import Tenure

# Never reset, because a block can end in another context than it began in. Readers skip the tenures that have ended.
_blocks: ContextVar[tuple[Tenure, ...]] = ContextVar("quorate_locks", default=())
# The blocks that wait for this thread, which `to_thread` has started.
_joined = threading.local()
_WRAPPERS = {"__enter__", "__aenter__", "enter_context", "enter_async_context"}


def nest(tenure: Tenure) -> None:
    """Connects an acquisition to the blocks of its context.

    A task or thread that has only inherited the context may be meant to outlive a block, so that never stops its work.
    """
    tenure.thread = threading.get_ident()
    tenure.task = asyncio.current_task() if asyncio._get_running_loop() else None
    is_cancellable = False
    for block in _running():
        block.check()
        # Between asyncio blocks, cancellation carries the signal, and the program decides which tasks it reaches.
        is_cancellable |= bool(tenure.event_loop and tenure.event_loop is block.event_loop)
        if _encloses(block, tenure):
            tenure.enclosing.append(block)
            # After the stop signal, this acquisition is the clean-up.
            if not (is_cancellable or block.stopping.is_sent):
                tenure.followed.append(block)
        elif tenure.target.recipe == LOCK:
            tenure.inherited.append(block)


def enter(tenure: Tenure, frame: FrameType) -> None:
    """Records the start of a block, and the function whose `with` statement has called `frame`."""
    while frame.f_back and (frame.f_code.co_name in _WRAPPERS or _is_context_manager(frame)):
        frame = frame.f_back
    tenure.frame = frame
    _blocks.set((tenure, *_running()))


def joined[T](tenure: Tenure, function: Callable[[], T]) -> Callable[[], T]:
    """Wraps a function that another thread runs, and that the block of `tenure` waits for."""
    tenures = [tenure, *(it for it in tenure.enclosing if _is_caller(it))]

    def call() -> T:
        _joined.tenures = tenures
        try:
            return function()
        finally:
            _joined.tenures = []

    return call


def check_enclosing() -> None:
    """Raises `Stopped` if a block that waits for this thread has been signalled."""
    for block in _waiting():
        block.check()
        if block.stopping.is_set():
            raise block.stop_error()


def is_enclosing_endangered() -> bool:
    """Returns true if a block that waits for this thread is losing its lease, so that any wait could be an overrun."""
    return any(block.is_endangered for block in _waiting())


def deadlock(tenure: Tenure) -> str:
    """Returns the reason why an unlimited wait would certainly never end, or an empty string."""
    for outer in _running():
        if outer.target.is_same(tenure.target) and (_is_caller(outer) or outer in getattr(_joined, "tenures", [])):
            return "the caller already holds it, and it is not reentrant: pass the lease to the inner code"
    if not tenure.event_loop and (loop := asyncio._get_running_loop()):
        for other in tenure.runtime.tenures.copy():
            if other.event_loop is loop and not other.has_ended and other.target.path == tenure.target.path:
                return "`with` would block the event loop of a task that is ahead: use `async with`"
    return ""


def _running() -> list[Tenure]:
    """Returns the blocks of this context, from the innermost."""
    return [it for it in _blocks.get() if not it.has_ended and it.runtime.pid == os.getpid()]


def _waiting() -> list[Tenure]:
    return [it for it in _running() if it.thread == threading.get_ident() or _is_joined(it)]


def _encloses(block: Tenure, tenure: Tenure) -> bool:
    if block.thread == tenure.thread and block.task in (None, tenure.task):
        return True
    return _is_joined(block)


def _is_joined(block: Tenure) -> bool:
    return any(block is it or block in it.enclosing for it in getattr(_joined, "tenures", []))


def _is_context_manager(frame: FrameType) -> bool:
    is_generator = frame.f_code.co_flags & (inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR)
    return bool(is_generator and frame.f_back and frame.f_back.f_code.co_name in _WRAPPERS)


def _is_caller(tenure: Tenure) -> bool:
    """The thread proves nothing: a pool's thread can enter a block that another thread will leave."""
    frame: FrameType | None = sys._getframe(1)
    while frame and frame is not tenure.frame:
        frame = frame.f_back
    return frame is not None
