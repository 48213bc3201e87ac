"""Runs the coroutines of one client on one thread, so that a waiter needs no thread and contenders need no mutex.

An asyncio loop would add several system calls to each response, and file descriptors that a fork inherits.
"""

import asyncio
import contextlib
import heapq
import inspect
import logging
import math
import queue
import threading
import time
from collections.abc import Callable, Coroutine, Generator
from functools import partial
from typing import Any, Self

log = logging.getLogger("quorate_locks")

_IDLE_S = 0.5
_Task = Coroutine[Any, None, None]


def now() -> float:
    """Returns monotonic seconds, which include system suspension on Linux."""
    return time.clock_gettime(time.CLOCK_BOOTTIME) if hasattr(time, "CLOCK_BOOTTIME") else time.monotonic()


def has_green_threads() -> bool:
    """Returns true if gevent or eventlet has replaced threads with greenlets."""
    return not inspect.isbuiltin(threading.get_ident)


def start_thread(name: str, function: Callable[..., object], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments, name=f"quorate-{name}", daemon=True).start()


class _Wait:
    def __init__(self, signal: Signal, timeout_s: float | None) -> None:
        self.signal = signal
        self.due = 0.0 if timeout_s is None else now() + timeout_s

    def __lt__(self, other: Self) -> bool:
        return self.due < other.due

    def __await__(self) -> Generator[Self, None, bool]:
        if not self.signal.is_set:
            yield self
        return self.signal.is_set


class Signal:
    """An event for the loop's coroutines. Other threads set it through `Loop.post`."""

    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        self.is_set = False
        self.waits: dict[_Wait, _Task] = {}

    def set(self) -> None:
        self.is_set = True
        self.notify()

    def clear(self) -> None:
        self.is_set = False

    def notify(self) -> None:
        """Ends the current waits."""
        for task in self.waits.values():
            self._loop.post(partial(self._loop.resume, task))
        self.waits.clear()

    def wait(self, timeout_s: float | None = None) -> _Wait:
        return _Wait(self, timeout_s)


class Loop:
    """Any thread may call `post` and `spawn`. The queue holds a few entries for each coroutine."""

    def __init__(self) -> None:
        self._calls: queue.Queue[Callable[[], object]] | queue.SimpleQueue[Callable[[], object]]
        # eventlet does not patch the faster SimpleQueue, whose wait would block all greenlets.
        self._calls = queue.Queue() if has_green_threads() else queue.SimpleQueue()
        self._timers: list[_Wait] = []
        self.tasks: set[_Task] = set()
        self.post = self._calls.put

    def spawn(self, task: _Task) -> None:
        self.tasks.add(task)
        self.post(partial(self.resume, task))

    def sleep(self, seconds: float) -> _Wait:
        return Signal(self).wait(seconds)

    def step(self) -> None:
        """Runs the timers that are due and the next call."""
        pause_s = _IDLE_S
        while self._timers:
            wait = self._timers[0]
            if wait in wait.signal.waits and (left_s := wait.due - now()) > 0:
                pause_s = min(pause_s, left_s)
                break
            if task := wait.signal.waits.pop(heapq.heappop(self._timers), None):
                self.post(partial(self.resume, task))
        try:
            call = self._calls.get(timeout=pause_s)
        except queue.Empty:
            return
        call()

    def resume(self, task: _Task) -> None:
        try:
            wait: _Wait = task.send(None)
        except Exception as error:
            self.tasks.discard(task)
            if not isinstance(error, StopIteration):
                raise
        else:
            wait.signal.waits[wait] = task
            if wait.due:
                heapq.heappush(self._timers, wait)


class Latch:
    """A one-time event that the program's threads and asyncio tasks can wait for."""

    def __init__(self) -> None:
        self.is_open = False
        self._listeners: list[Callable[[], object]] = []

    def open(self) -> None:
        self.is_open = True
        for listener in self._listeners.copy():
            with contextlib.suppress(RuntimeError):  # The listener has been called, or its event loop is closed.
                listener()

    def wait(self, timeout_s: float | None) -> bool:
        gate = threading.Lock()
        gate.acquire()
        self._listeners.append(listener := gate.release)
        # Only the main thread runs signal handlers, and a signal that another thread receives does not wake it.
        step_s = _IDLE_S if threading.current_thread() is threading.main_thread() else threading.TIMEOUT_MAX
        deadline = math.inf if timeout_s is None else now() + timeout_s
        try:
            while not self.is_open and (left_s := deadline - now()) > 0:
                gate.acquire(timeout=min(left_s, step_s))
        finally:
            self._listeners.remove(listener)
        return self.is_open

    async def wait_async(self, timeout_s: float | None) -> bool:
        loop, gate = asyncio.get_running_loop(), asyncio.Event()
        self._listeners.append(listener := partial(loop.call_soon_threadsafe, gate.set))
        timer = loop.call_later(timeout_s, gate.set) if timeout_s else None
        try:
            if not self.is_open and timeout_s != 0:
                await gate.wait()
        finally:
            self._listeners.remove(listener)
            if timer:
                timer.cancel()
        return self.is_open
