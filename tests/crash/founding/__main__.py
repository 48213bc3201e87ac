"""Tests how ensembles begin, with real processes. `just founding` runs this with the variables below.

The cases are named scenario/NAME, tls/NAME, kill/NAME/PART, release/NAME/PART and schedule/SEED. Each runs in its own
PID and network namespaces, which have only the loopback interface. Requires root, iproute2, nftables, strace and
ZooKeeper, and openssl outside the CI tier.

  QUORATE_BIN          the server (default: target/debug/quorate)
  QUORATE_RELEASED     a released server, for the cases release/...
  QUORATE_ETCD_TOOLS   a directory with etcd, etcdctl and etcdutl
  QUORATE_PATIENCE_S   the limit of each wait (default: 120)
"""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

from .cases import Case, all_cases
from .lab import Lab
from .processes import PATIENCE_S, Failure, run

# When a case's process ends, the kernel kills everything that it has started.
NAMESPACES = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
CASE_LIMIT_S = 15 * PATIENCE_S


def seed_range(text: str) -> range:
    first, _, last = text.partition("..")
    return range(int(first), int(last or first) + 1)


def run_case(case: Case, directory: Path, sources: Path) -> int:
    """Runs inside the namespaces. The last line of output is the result."""
    run("ip", "link", "set", "lo", "up")
    try:
        with Lab(directory, sources) as lab:
            summary = case.run(lab)
    except Failure as failure:
        traceback.print_exc()
        print(" ".join(str(failure).split()))
        return 1
    print(summary or "")
    return 0


def run_all(names: list[str], jobs: int, output: Path) -> int:
    """Returns the number of failed cases, whose files are kept."""
    waiting, failed = list(names), 0
    running: dict[str, tuple[subprocess.Popen[bytes], float]] = {}
    output.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="sources-", dir=output) as sources:
        try:
            while waiting or running:
                while waiting and len(running) < jobs:
                    name = waiting.pop(0)
                    shutil.rmtree(output / name, ignore_errors=True)
                    (output / name).mkdir(parents=True)
                    command = [*NAMESPACES, sys.executable, "-m", __package__, *sys.argv[1:], "--inside", name, sources]
                    with (output / name / "case.log").open("wb") as log:
                        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
                    running[name] = process, time.monotonic()
                time.sleep(0.1)
                for name, (process, begun) in list(running.items()):
                    seconds = time.monotonic() - begun
                    if seconds > CASE_LIMIT_S:
                        process.kill()
                    if process.poll() is not None:
                        del running[name]
                        failed += process.returncode != 0
                        report(name, output / name, process.returncode == 0, seconds)
        finally:
            for process, _ in running.values():
                process.kill()
                process.wait()
    return failed


def report(name: str, directory: Path, has_passed: bool, seconds: float) -> None:
    result = "".join((directory / "case.log").read_text(errors="replace").splitlines()[-1:])
    print(f"{'ok' if has_passed else 'FAILED':6} {seconds:4.0f} s  {name}  {result}".rstrip(), flush=True)
    if has_passed:
        shutil.rmtree(directory)
    else:
        print(f"{'':15}the logs and data are in {directory}", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser("founding", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("prefixes", nargs="*", help="run only the cases whose names begin with one of these")
    parser.add_argument("--ci", action="store_true", help="run only the cases of the CI tier")
    parser.add_argument("--seeds", type=seed_range, default="1..200", help="the schedules, as N or FIRST..LAST")
    parser.add_argument("--jobs", type=int, default=3 * (os.cpu_count() or 1), help="how many cases run concurrently")
    parser.add_argument("--output", type=Path, default="target/founding", help="where failed cases are kept")
    parser.add_argument("--list", action="store_true", help="print the names of the cases instead of running them")
    parser.add_argument("--inside", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    cases, output = all_cases(options.seeds), options.output.resolve()
    if options.inside:
        name, sources = options.inside
        return run_case(cases[name], output / name, Path(sources))
    prefixes = tuple(options.prefixes or [""])
    names = [name for name, case in cases.items() if name.startswith(prefixes) and (case.is_in_ci or not options.ci)]
    if unmatched := [prefix for prefix in prefixes if not any(name.startswith(prefix) for name in names)]:
        parser.error(f"no case begins with {unmatched[0]!r}; --list prints the names")
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    if options.list:
        print(*names, sep="\n")
        return 0
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    failed = run_all(names, options.jobs, output)
    print(f"{len(names) - failed} passed, {failed} failed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
