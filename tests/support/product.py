"""Starts the binary in QUORATE_BIN (default: target/debug/quorate), and other programs, with a known environment.

Child processes of the tests import this module too, so the parts that need pytest are in fixtures.py.
"""

import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
_NAME = os.environ.get("QUORATE_BIN") or ROOT / "target/debug/quorate"
QUORATE = os.path.realpath(shutil.which(_NAME) or _NAME)
# For build tools, which need the user's caches, proxies and certificates.
USER_ENVIRONMENT = dict(os.environ)
# For everything else. HOME is absent, because the CLI reads its contexts from there.
ENVIRONMENT = {"LANG": "C.UTF-8"} | {it: os.environ[it] for it in ("PATH", "TMPDIR") if it in os.environ}


def use_known_environment() -> None:
    """Replaces this process's environment, for libraries that read it or start programs themselves."""
    os.environ.clear()
    os.environ.update(ENVIRONMENT)


def free_port() -> int:
    """Leaves the port in TIME_WAIT, so that for a minute only a server that names it can bind it."""
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()):
        listener.accept()[0].close()
        return int(listener.getsockname()[1])


def spawn(cleanup: ExitStack, words: Sequence[object], log: Path, **options: Any) -> subprocess.Popen[str]:
    """Starts a program that is killed by `cleanup`, or when the calling thread ends. `options` go to Popen."""
    command = ["setpriv", "--pdeathsig=KILL", *map(str, words)]
    with log.open("a") as output:
        options = {"env": ENVIRONMENT, "stdin": subprocess.DEVNULL, "stdout": output, "stderr": output, **options}
        process = subprocess.Popen(command, text=True, **options)
    cleanup.callback(process.wait)
    cleanup.callback(process.kill)
    return process


def serve(
    cleanup: ExitStack,
    data: Path,
    settings: Sequence[str],
    server_id: int | None = None,
    program: Sequence[str] = (QUORATE, "serve"),
    env: Mapping[str, str] = ENVIRONMENT,
) -> subprocess.Popen[str]:
    """Starts or restarts a server with these lines of zoo.cfg. Its configuration and its log are beside `data`."""
    data.mkdir(exist_ok=True)
    if server_id is not None:
        (data / "myid").write_text(str(server_id))
    data.with_suffix(".cfg").write_text("\n".join([f"dataDir={data}", *settings, ""]))
    return spawn(cleanup, [*program, data.with_suffix(".cfg")], data.with_suffix(".log"), env=env)


def run_isolated(arguments: Sequence[object], log: Path, **variables: str) -> str:
    """Runs Python in new network, mount and PID namespaces, and returns its output. Requires root.

    When that process ends, the kernel kills everything that it has started.
    """
    words = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", sys.executable, *arguments]
    variables |= ENVIRONMENT | {"PYTHONPATH": str(ROOT), "QUORATE_BIN": QUORATE}
    with ExitStack() as cleanup:
        code = spawn(cleanup, words, log, env=variables).wait()
    output = log.read_text(errors="replace")
    assert code == 0, f"exit code {code}; the logs and data are in {log.parent}\n{output[-2000:]}"
    return output
