"""The Python driver's jobs: acquisitions with empty work, on any path. sdk/README.md describes them."""

import asyncio
import statistics
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager

from kazoo.client import KazooClient
from quorate_locks import JobRun, Lock, PeriodicJob


class Jobs:
    def __init__(self, client: KazooClient, options: list[str], identity: str, witness: str) -> None:
        self._client, self._is_plain, self._is_async = client, "plain" in options, "asyncio" in options
        self._identity, self._witness = identity, witness

    def run(self, job: str, path: str, number: str) -> str:
        """Returns the event that reports the job's outcome."""
        try:
            if job == "period":
                return f"job period ok {'ran' if self._period(path, int(number)) else 'skipped'}"
            values = {"take": self._take, "cycle": self._cycle, "crowd": self._crowd}[job](path, int(number))
        except Exception as error:  # noqa: BLE001 - the suite judges every failure
            traceback.print_exc()
            return f"job {job} failed {error!r}"
        return " ".join(["job", job, "ok", *(f"{it:.0f}" for it in values)])

    def _period(self, path: str, seconds: int) -> bool:
        def work(run: JobRun) -> None:
            with open(f"{self._witness}.periods", "a") as file:
                file.write(f"{self._identity} {run.period}\n")

        job = PeriodicJob(self._client, path, identity=self._identity)
        if self._is_async:
            return asyncio.run(job.run_once_async(seconds, lambda run: run.to_thread(work, run)))
        return job.run_once(seconds, work)

    def _lock(self, path: str) -> Callable[[], AbstractContextManager[object]]:
        if self._is_plain:
            plain = self._client.Lock(path)
            return lambda: plain
        return Lock(self._client, path).hold

    def _take(self, path: str, wait_ms: int) -> list[float]:
        timeout = None if wait_ms < 0 else wait_ms / 1000
        if self._is_plain:
            lock = self._client.Lock(path)
            if not lock.acquire(blocking=timeout != 0, timeout=timeout or None):
                raise TimeoutError("not acquired")
            lock.release()
        elif self._is_async:
            asyncio.run(self._take_async(path, timeout))
        else:
            with Lock(self._client, path).hold(timeout):
                pass
        return []

    async def _take_async(self, path: str, timeout: float | None) -> None:
        async with Lock(self._client, path).hold(timeout):
            pass

    def _cycle(self, path: str, duration_ms: int) -> list[float]:
        hold, waits, end = self._lock(path), [], time.monotonic() + duration_ms / 1000
        while (begun := time.monotonic()) < end:
            with hold():
                waits.append(time.monotonic() - begun)
        return [len(waits), statistics.median(waits) * 1e6]

    def _crowd(self, path: str, count: int) -> list[float]:
        begun, cpu = time.monotonic(), time.process_time()
        if self._is_async:
            asyncio.run(self._crowd_of_tasks(path, count))
        else:
            self._crowd_of_threads(path, count)
        return [(time.monotonic() - begun) * 1e6, (time.process_time() - cpu) * 1e6]

    def _crowd_of_threads(self, path: str, count: int) -> None:
        gate = threading.Barrier(count)

        def wait(_: int) -> None:
            gate.wait()
            self._take(path, -1)

        with ThreadPoolExecutor(count) as pool:
            list(pool.map(wait, range(count)))

    async def _crowd_of_tasks(self, path: str, count: int) -> None:
        await asyncio.gather(*(self._take_async(path, None) for _ in range(count)))
