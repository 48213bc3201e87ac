"""A driver process that is connected without a `proxy.Link`, and runs jobs."""

import contextlib
import os
import queue
import subprocess
import threading
from pathlib import Path

from servers import LIMIT_S


class Failure(Exception):
    """A driver did not do what it was asked to."""


class Client:
    def __init__(self, words: list[str], log: Path) -> None:
        self.events: queue.Queue[str] = queue.Queue()
        self._outcomes: dict[str, queue.Queue[str]] = {job: queue.Queue() for job in ("take", "cycle", "crowd")}
        self._log = log
        with open(log, "w") as errors:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": errors}
            self.process = subprocess.Popen(words, text=True, **pipes)
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        with self.process.stdout as lines:
            for line in lines:
                match line.strip().split(maxsplit=2):
                    case ["job", job, outcome]:
                        self._outcomes[job].put(outcome)
                    case _:
                        self.events.put(line.strip())
        for events in (self.events, *self._outcomes.values()):
            events.put(f"exit {self.process.wait()}")

    def _next(self, events: queue.Queue[str], prefix: str, limit_s: float) -> str:
        try:
            event = events.get(timeout=limit_s)
        except queue.Empty:
            event = f"nothing within {limit_s} s"
        if not event.startswith(prefix):
            raise Failure(f"{self._log.name}: expected {prefix}, but got {event}")
        return event.removeprefix(prefix)

    def expect(self, event: str) -> None:
        self._next(self.events, event, LIMIT_S)

    def tell(self, line: str) -> None:
        # The events tell whether the process was still there.
        with contextlib.suppress(BrokenPipeError):
            os.write(self.process.stdin.fileno(), f"{line}\n".encode())

    def run(self, job: str, path: str, number: int, limit_s: float) -> list[int]:
        """Runs a job, and returns its figures. Different kinds of job can run concurrently."""
        self.tell(f"{job} {path} {number}")
        return [int(it) for it in self._next(self._outcomes[job], "ok", limit_s).split()]

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        self.process.stdin.close()
