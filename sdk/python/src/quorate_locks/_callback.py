"""A callback for the stop signal. Each has its own thread, so one that blocks delays no heartbeat or deadline."""

import threading
from collections.abc import Callable
from typing import Self

from ._loop import Latch, log, start_thread


class StopCallback:
    """The result of `Lease.on_stop`. Leaving its block removes the callback, and waits for it if it is running."""

    def __init__(
        self, function: Callable[[], object], path: str, registry: set[StopCallback], mutex: threading.RLock
    ) -> None:
        self._function, self._path, self._registry = function, path, registry
        # The sender of the signal holds the mutex, so work that has seen the signal cannot prevent the call.
        self._mutex, self._is_pending = mutex, True
        self._done = Latch()
        registry.add(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._remove().wait(None)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._remove().wait_async(None)

    def _claim(self) -> bool:
        with self._mutex:
            was_pending, self._is_pending = self._is_pending, False
        return was_pending

    def _fire(self) -> None:
        if self._claim():
            try:
                start_thread("on-stop", self._run)
            except RuntimeError:
                self._finish()
                log.exception("cannot start a thread for the stop callback of %s", self._path)

    def _remove(self) -> Latch:
        if self._claim():
            self._finish()
        return self._done

    def _run(self) -> None:
        try:
            self._function()
        except Exception:  # noqa: BLE001 - no caller can receive it
            log.exception("the stop callback of %s has failed", self._path)
        finally:
            self._finish()

    def _finish(self) -> None:
        self._registry.discard(self)
        self._done.open()
