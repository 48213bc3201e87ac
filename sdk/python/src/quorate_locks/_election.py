"""The leader loop: campaign, run the work for one term, and campaign again after a stop signal."""

import contextlib
import threading
from collections.abc import Awaitable, Callable, Iterator
from typing import Literal

from kazoo.client import KazooClient

from . import _layout, _leader
from ._errors import Stopped
from ._hold import Hold
from ._leader import Leader
from ._lease import AsyncLease, Lease
from ._loop import log
from ._target import Target, choose_naming
from ._tenure import Tenure


class Election:
    """One candidate in a leader election. The arguments are those of `Lock`, with other choices for `naming`."""

    def __init__(
        self,
        client: KazooClient,
        path: str,
        *,
        identity: str | None = None,
        kazoo_names: bool = False,
        exit_on_overrun: bool = True,
        naming: Literal["latch", "selector", "kazoo"] | None = None,
        leave_silent_server: bool = True,
    ) -> None:
        names = choose_naming(_layout.ELECTION, naming, kazoo_names)
        self._target = Target(client, path, _layout.ELECTION, names, identity, exit_on_overrun, leave_silent_server)
        self._tenure: Tenure | None = None
        self._running = threading.Lock()
        self._has_failed = False

    def run(self, work: Callable[[Lease], object]) -> None:
        """Calls `work` once for each term, until `shutdown`, or until it returns or raises without a stop signal."""
        with self._campaign():
            while tenure := self._next_term():
                with self._term(tenure), Hold(tenure, None) as lease:
                    result = work(lease)
                    if isinstance(result, Awaitable):
                        raise TypeError("the work is asynchronous: use run_async")

    async def run_async(self, work: Callable[[AsyncLease], Awaitable[object]]) -> None:
        """Like `run`, for a coroutine function. The stop signal cancels it."""
        with self._campaign():
            while tenure := self._next_term():
                with self._term(tenure):
                    async with Hold(tenure, None) as lease:
                        await work(lease)

    def shutdown(self) -> None:
        """Signals the work to stop, and makes `run` return once it has resigned. A signal handler may call this."""
        self._target.is_shut_down = True

    def leader(self) -> Leader | None:
        """Returns the current leader, if any. It can change at any time, so use it only for display or routing."""
        return _leader.query(self._target).get()

    async def leader_async(self) -> Leader | None:
        """Like `leader`, without blocking the event loop."""
        return await _leader.query(self._target).get_async()

    @property
    def is_live(self) -> bool:
        """The liveness probe: false while work outlives its lease, and after `run` has raised an error."""
        tenure = self._tenure
        return not self._has_failed and not (tenure and tenure.is_overdue and not tenure.has_ended)

    @contextlib.contextmanager
    def _campaign(self) -> Iterator[None]:
        if not self._running.acquire(blocking=False):
            raise RuntimeError(f"this candidate is already running for {self._target.path}: create another Election")
        self._tenure, self._has_failed = None, False
        try:
            yield
        except Exception:
            self._has_failed = True
            raise
        finally:
            self._running.release()

    def _next_term(self) -> Tenure | None:
        if self._tenure and not (self._tenure.is_signalled or self._tenure.loss):
            return None
        if self._tenure and self._tenure.stopped_by and not self._target.is_shut_down:
            raise self._tenure.stop_error()
        self._tenure = Tenure(self._target)
        return None if self._target.is_shut_down else self._tenure

    @contextlib.contextmanager
    def _term(self, tenure: Tenure) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            is_stop = isinstance(error, Stopped)
            if not (tenure.is_signalled or tenure.loss) or (self._target.is_shut_down and not is_stop):
                raise
            if self._target.is_shut_down and tenure.loss and tenure.has_begun:
                raise
            if not self._target.is_shut_down:
                log.warning("the term at %s has ended: %r", self._target.path, error, exc_info=not is_stop)
