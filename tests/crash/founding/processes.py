"""Runs programs, and kills them between two operations on their files."""

import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from tests.support.product import ENVIRONMENT, QUORATE

CURRENT = Path(QUORATE)
RELEASED = Path(os.environ.get("QUORATE_RELEASED", "QUORATE_RELEASED is not set")).resolve()
ETCD_TOOLS = Path(os.environ.get("QUORATE_ETCD_TOOLS", "QUORATE_ETCD_TOOLS is not set")).resolve()
# The limit of every wait. Only a failing case waits this long.
PATIENCE_S = float(os.environ.get("QUORATE_PATIENCE_S", "120"))

FILE_CALLS = "fsync,fdatasync,/^rename,/^unlink,/^mkdir,/^rmdir,/^link"
BEGUN = time.monotonic()

# Called while a process is stopped after an operation on a file. Returns true to kill the process there.
KillPoint = Callable[[], bool]


class Failure(Exception):
    """A case has failed."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)


def note(message: str) -> None:
    print(f"{time.monotonic() - BEGUN:6.2f} s  {message}", flush=True)


def attempt(*words: object) -> subprocess.CompletedProcess[str]:
    command = [str(word) for word in words]
    done = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    if done.returncode != 0:
        note(f"`{' '.join(command)}` exited with code {done.returncode}: {done.stderr.strip()}")
    return done


def run(*words: object) -> str:
    """Runs a command that must succeed, and returns its output."""
    done = attempt(*words)
    require(done.returncode == 0, f"{words[0]} exited with code {done.returncode}: {done.stderr.strip()[-300:]}")
    return done.stdout


def copy(source: Path, target: Path) -> None:
    """Replaces a directory with a copy. The logs are preallocated, so the copy is sparse."""
    run("rm", "-rf", target)
    run("cp", "--archive", "--sparse=always", source, target)


class Process:
    """A child process whose output is appended to a file."""

    def __init__(
        self, words: Sequence[object], log: Path, kill_point: KillPoint | None = None, group: int | None = None
    ) -> None:
        self.was_killed = False
        command = [str(word) for word in words]
        descriptors: tuple[int, ...] = ()
        if kill_point:
            # strace's own `when=N` counts each thread and system call separately, and so cannot reach every step.
            # With -D, the child is the program and not strace.
            trace, writer = os.pipe()
            descriptors = (writer,)
            options = ["-e", f"trace={FILE_CALLS}", "-e", f"inject={FILE_CALLS}:signal=STOP"]
            command = ["strace", "-D", "-f", "-qq", "-o", f"/dev/fd/{writer}", *options, *command]
        with log.open("ab") as output:
            self._log, self._log_start = log, output.tell()
            self._child = subprocess.Popen(
                command, env=ENVIRONMENT, stdout=output, stderr=output, pass_fds=descriptors, group=group
            )
        if kill_point:
            os.close(writer)
            threading.Thread(target=self._step, args=(trace, kill_point), daemon=True).start()

    def _step(self, trace: int, kill_point: KillPoint) -> None:
        stopping = None
        with open(trace, errors="replace") as lines:
            for line in lines:
                thread, _, event = line.partition(" ")
                if "--- SIGSTOP " in event:
                    stopping = thread
                elif thread == stopping and "--- stopped by SIGSTOP" in event:
                    stopping = None
                    if kill_point():
                        self.kill()
                    self.send(signal.SIGCONT)

    def _tracer(self) -> int:
        """Returns the ID of the process that traces this one, or 0 if there is none."""
        if self.exit_code() is not None:
            return 0
        try:
            status = Path(f"/proc/{self._child.pid}/status").read_text()
        except FileNotFoundError, ProcessLookupError:
            return 0
        return int(status.partition("TracerPid:")[2].split()[0])

    def stop_tracing(self) -> None:
        """Lets the process run at full speed. It cannot be paused afterwards."""
        tracer = self._tracer()
        require(tracer > 0, "the process is not traced")
        os.kill(tracer, signal.SIGKILL)

        def keep_running() -> None:
            # A stop that strace has injected may take effect at any later time.
            while self.exit_code() is None:
                self.send(signal.SIGCONT)
                time.sleep(0.2)

        threading.Thread(target=keep_running, daemon=True).start()

    def delay_syncs(self, seconds: int, log: Path) -> Process:
        """Delays every sync of this process until the returned process is killed."""
        options = ["-e", "trace=fsync,fdatasync", "-e", f"inject=fsync,fdatasync:delay_enter={seconds}s"]
        return Process(["strace", "-f", "-p", self._child.pid, *options], log)

    def send(self, number: signal.Signals) -> None:
        self._child.send_signal(number)

    def kill(self) -> None:
        self.was_killed = True
        tracer = self._tracer()
        self._child.kill()
        # If a process is killed while its threads are stopping, strace can deadlock: it waits for the main thread to
        # exit, but holds the other threads. The process could then never be reaped.
        if tracer > 0:
            with suppress(ProcessLookupError):
                os.kill(tracer, signal.SIGKILL)

    def wait(self) -> int:
        return self._child.wait(PATIENCE_S)

    def exit_code(self) -> int | None:
        return self._child.poll()

    def output(self) -> str:
        return self._log.read_bytes()[self._log_start :].decode(errors="replace")


def files(directory: Path) -> dict[str, os.stat_result]:
    """Returns the files below a directory by their relative paths. A running server may delete some meanwhile."""
    found = {}
    for parent, _, names in os.walk(directory):
        for name in names:
            path = Path(parent, name)
            try:
                found[str(path.relative_to(directory))] = path.lstat()
            except FileNotFoundError:
                continue
    return found


class Step:
    """The kill point after the Nth change to a directory.

    A change is a file that appears, disappears or gets its first bytes, or a write to a log segment. Other operations,
    such as a second sync, leave the same directory behind after a kill.
    """

    def __init__(self, directory: Path, number: int) -> None:
        self._directory, self._remaining = directory, number
        self._seen = self._contents()

    def _contents(self) -> dict[str, int]:
        found = files(self._directory).items()
        return {name: it.st_mtime_ns if name.endswith(".log") else min(it.st_size, 1) for name, it in found}

    def __call__(self) -> bool:
        before, self._seen = self._seen, self._contents()
        self._remaining -= before != self._seen
        return self._remaining == 0
