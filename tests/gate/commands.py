"""Runs the commands of a suite."""

import contextlib
import functools
import os
import re
import shlex
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TextIO

ROOT = Path(__file__).resolve().parents[2]
# How long an interrupted command has to stop its servers and unmount its disks.
GRACE_S = 15

Word = str | Path | int


class CommandFailed(Exception):
    def __init__(self, words: list[str], status: int) -> None:
        super().__init__(f"exit status {status}: {shlex.join(words)}")
        self.status = status


class Runner:
    """Runs commands in the repository's root, and writes their output to one log.

    A command is split into words like a shell's, without expansions. Each further argument is one word, and each
    keyword argument is an environment variable.
    """

    def __init__(self, log: TextIO) -> None:
        self.log = log
        self.environment = dict(os.environ)

    def __call__(self, command: str | Path, /, *arguments: Word, **variables: Word) -> None:
        self._run(command, arguments, variables, self.log)

    def output(self, command: str | Path, /, *arguments: Word, **variables: Word) -> str:
        return self._run(command, arguments, variables, subprocess.PIPE)

    def _run(
        self, command: str | Path, arguments: tuple[Word, ...], variables: dict[str, Word], stdout: TextIO | int
    ) -> str:
        words = shlex.split(command) if isinstance(command, str) else [str(command)]
        words += map(str, arguments)
        print("+", *(f"{name}={it}" for name, it in variables.items()), shlex.join(words), file=self.log, flush=True)
        environment = self.environment | {name: str(it) for name, it in variables.items()}
        with _process_group(words, environment, stdout, self.log) as process:
            output, _ = process.communicate()
        if process.returncode:
            raise CommandFailed(words, process.returncode)
        return (output or "").strip()


@contextlib.contextmanager
def _process_group(
    words: list[str], environment: dict[str, str], stdout: TextIO | int, stderr: TextIO
) -> Iterator[subprocess.Popen[str]]:
    """Starts a command. A timeout or an interrupt stops it together with its children."""
    # Signals are deferred until the process ID is known.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    unblock = functools.partial(signal.pthread_sigmask, signal.SIG_SETMASK, mask)
    try:
        process = subprocess.Popen(
            words,
            cwd=ROOT,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=stderr,
            text=True,
            preexec_fn=unblock,  # noqa: PLW1509 (there is only one thread)
            # Not a new session: Linux shares the processors equally between sessions, whatever their priority.
            process_group=0,
        )
    except BaseException:
        unblock()
        raise
    try:
        unblock()
        yield process
    except BaseException:
        deadline = time.monotonic() + GRACE_S
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGINT)
            while time.monotonic() < deadline:
                time.sleep(0.05)
                process.poll()
                # Fails when the whole group has exited.
                os.killpg(process.pid, 0)
            os.killpg(process.pid, signal.SIGKILL)
        raise


def interrupt_on_signals() -> None:
    """Makes the usual stop signals raise KeyboardInterrupt, which also stops the current command."""
    numbers = [signal.SIGINT, signal.SIGTERM, signal.SIGQUIT]
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
        numbers.append(signal.SIGHUP)

    def interrupt(*_: object) -> None:
        # The terminal and the calling script both send a signal, and the second must not cut the clean-up short.
        for number in numbers:
            signal.signal(number, signal.SIG_IGN)
        raise KeyboardInterrupt

    for number in numbers:
        signal.signal(number, interrupt)


def excerpt(log: Path) -> str:
    """Returns the lines of a log that are most likely to explain a failure."""
    text = log.read_text(errors="replace")
    errors = "".join(re.findall(r"^ *(?:thread .* panicked at |error[:\[])(?:.*\n){1,8}", text, re.MULTILINE))
    return "\n".join(line[:400] for line in [*errors.splitlines()[:60], "...", *text.splitlines()[-30:]])
