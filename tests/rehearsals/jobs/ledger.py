"""The judge: a server outside the product, to which each attempt stays connected for as long as it works."""

import contextlib
import select
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Literal

# `check` bills unless the work has its stop signal. `ignore` makes a command ignore SIGTERM and await another order.
type Order = Literal["bill", "fail", "check", "ignore"]
WORK_S = 0.2


@dataclass
class Attempt:
    job: str
    host: str
    pid: int
    period: str
    number: int
    connection: socket.socket = field(repr=False)
    began: float = field(default_factory=time.monotonic, repr=False)
    # billed, failed, stopped, or vanished if the connection ended without a report.
    outcome: str | None = None
    # Why this attempt need not bill.
    excuse: str | None = None

    def order(self, order: Order) -> None:
        if order == "fail":
            self.excuse = "ordered to fail"
        with contextlib.suppress(OSError):
            self.connection.sendall(f"{order}\n".encode())

    def is_working(self) -> bool:
        """Queries the kernel, because the attempt's own thread may lag behind the next attempt's."""
        if self.outcome:
            return False
        closed = select.poll()
        closed.register(self.connection, select.POLLRDHUP)
        return not closed.poll(0)


class Ledger:
    def __init__(self, listener: socket.socket) -> None:
        self.attempts: list[Attempt] = []
        self.overlaps: list[tuple[Attempt, Attempt]] = []
        # The order for a new attempt. With None, the attempt works until the test orders something.
        self.policy: Callable[[Attempt], Order | None] = lambda _: "bill"
        self._lock = threading.Lock()
        threading.Thread(target=self._accept, args=[listener], daemon=True).start()

    def _accept(self, listener: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._record, args=[listener.accept()[0]], daemon=True).start()

    def _record(self, connection: socket.socket) -> None:
        with connection, connection.makefile() as reports:
            if not (hello := reports.readline()):
                return
            host, pid, period, number = hello.split()
            attempt = Attempt(host.partition(".")[0], host, int(pid), period, int(number), connection)
            with self._lock:
                self.overlaps += [(it, attempt) for it in self.of(attempt.job) if it.is_working()]
                self.attempts.append(attempt)
                order = self.policy(attempt)
            if order:
                time.sleep(WORK_S)
                attempt.order(order)
            outcome = ""
            with contextlib.suppress(ConnectionError):
                outcome = reports.read()
            with self._lock:
                attempt.outcome = outcome or "vanished"

    def of(self, job: str, period: str | None = None) -> list[Attempt]:
        return [it for it in self.attempts if it.job == job and period in (None, it.period)]

    def billed(self, job: str) -> list[str]:
        return [it.period for it in self.of(job) if it.outcome == "billed"]

    def faults(self, job: str, due: Iterable[str] | None) -> list[str]:
        """Returns what no later attempt can repair. If `due` is given, no other period may have begun."""
        attempts = self.of(job)
        faults = [f"{first} overlaps {second}" for first, second in self.overlaps if first.job == job]
        faults += [f"{job} billed {it} {count} times" for it, count in Counter(self.billed(job)).items() if count > 1]
        faults += [f"{it} was disturbed" for it in attempts if it.outcome not in (None, "billed") and not it.excuse]
        return faults + [f"{it} is not due" for it in attempts if due is not None and it.period not in due]
