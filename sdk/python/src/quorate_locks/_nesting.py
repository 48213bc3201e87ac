"""Finds the block that encloses an acquisition, and recognizes a wait that can never end."""

import asyncio
import inspect
import os
import sys
import threading
from collections.abc import Callable
from contextvars import ContextVar
from types import FrameType
from typing import TypeVar

from ._tenure import Tenure

_T = TypeVar("_T")
# Never reset, because a block can end in another context than it began in. Readers skip the tenures that have ended.
_innermost: ContextVar[Tenure | None] = ContextVar("quorate_locks", default=None)
# The blocks that wait for this thread, which `to_thread` has started.
_joined = threading.local()
_WRAPPERS = {"__enter__", "__aenter__", "enter_context", "enter_async_context"}


def enclosing() -> Tenure | None:
    tenure = _innermost.get()
    while tenure and tenure.has_ended:
        tenure = tenure.outer
    return tenure if tenure and tenure.runtime.pid == os.getpid() else None


def enter(tenure: Tenure, frame: FrameType) -> None:
    """Records the start of a block, and the function whose `with` statement has called `frame`."""
    while frame.f_back and (frame.f_code.co_name in _WRAPPERS or _is_context_manager(frame)):
        frame = frame.f_back
    tenure.frame = frame
    _innermost.set(tenure)


def joined(tenure: Tenure, function: Callable[[], _T]) -> Callable[[], _T]:
    """Wraps a function that another thread runs, and that the block of `tenure` waits for."""
    tenures = [tenure, *(it for it in tenure.outers() if _is_caller(it))]

    def call() -> _T:
        _joined.tenures = tenures
        try:
            return function()
        finally:
            _joined.tenures = []

    return call


def deadlock(tenure: Tenure) -> str:
    """Returns the reason why an unlimited wait would certainly never end, or an empty string."""
    for outer in tenure.outers():
        if outer.target.is_same(tenure.target) and (_is_caller(outer) or outer in getattr(_joined, "tenures", [])):
            return "the caller already holds it, and it is not reentrant: pass the lease to the inner code"
    if not tenure.event_loop and (loop := asyncio._get_running_loop()):
        for other in tenure.runtime.tenures.copy():
            if other.event_loop is loop and not other.has_ended and other.target.path == tenure.target.path:
                return "`with` would block the event loop of a task that is ahead: use `async with`"
    return ""


def _is_context_manager(frame: FrameType) -> bool:
    is_generator = frame.f_code.co_flags & (inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR)
    return bool(is_generator and frame.f_back and frame.f_back.f_code.co_name in _WRAPPERS)


def _is_caller(tenure: Tenure) -> bool:
    """The thread proves nothing: a pool's thread can enter a block that another thread will leave."""
    frame: FrameType | None = sys._getframe(1)
    while frame and frame is not tenure.frame:
        frame = frame.f_back
    return frame is not None
