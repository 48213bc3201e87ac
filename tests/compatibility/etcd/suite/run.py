#!/usr/bin/env python3
"""Runs the process tests of etcd that tests.txt lists, against a link to Quorate that is named `etcd`.

Fails if a test that the list expects to pass does not. The tests use fixed ports, so each runs in new network and PID
namespaces that have only loopback. Requires Go 1.27, iproute2, curl, and root or user namespaces.

  QUORATE_BIN   the server (default: target/debug/quorate)
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[3]
MODULE = "go.etcd.io/etcd/tests/v3@v3.7.5"
TIMEOUT_S = 300
# These need half or more of their own timeouts, also with etcd, so nothing runs beside them.
ALONE = {"TestCtlV3AuthFromKeyPerm", "TestCtlV3AuthCertCNWithWithConcurrentOperation"}
ISOLATED = [
    *("unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"),
    # The shell stays as process 1, to reap the orphans of the test.
    *("bash", "-c", 'ip link set lo up && "$@"; exit $?', "bash"),
]


class Test(NamedTuple):
    package: str
    name: str
    expected: str


def read_list() -> list[Test]:
    tests = []
    for line in (HERE / "tests.txt").read_text().splitlines():
        if not line or line.startswith("#"):
            continue
        package, name, expected, *reason = line.split()
        if expected not in ("pass", "fail", "skip") or (expected != "pass" and not reason):
            sys.exit(f"tests.txt: expected pass, or fail or skip with a reason: {line}")
        tests.append(Test(package, name, expected))
    return tests


def build(sources: Path, package: str, work: Path, server_version: str) -> None:
    """Some tests expect the server to have the version of their own binary, so the linker sets that version."""
    # The module's go.mod points to directories of etcd's repository. Without those lines, Go takes the releases.
    lines = (sources / "go.mod").read_text().splitlines(keepends=True)
    kept = (line for line in lines if "=> ../" not in line and not line.startswith("toolchain"))
    (work / "go.mod").write_text("".join(kept))
    (work / "go.sum").write_text((sources / "go.sum").read_text())
    linker = f"-ldflags=-s -w -X go.etcd.io/etcd/api/v3/version.Version={server_version}"
    options = ["-c", "-vet=off", "-mod=mod", f"-modfile={work / 'go.mod'}", "-tags=e2e", linker]
    command = ["go", "test", *options, "-o", str(work / f"{package}.test"), f"./{package}"]
    subprocess.run(command, cwd=sources, env={**os.environ, "GOWORK": "off"}, check=True)


def run(test: Test, sources: Path, work: Path, programs: Path, logs: Path) -> str:
    log, began = logs / f"{test.package}-{test.name}.log", time.monotonic()
    with tempfile.TemporaryDirectory() as temporary, log.open("w") as output:
        # The tests find their fixtures relative to a working directory that they also write to.
        directory = Path(temporary, "tests", test.package)
        directory.mkdir(parents=True)
        (directory.parent / "fixtures").symlink_to(sources / "fixtures")
        command = [str(work / f"{test.package}.test"), f"-bin-dir={programs}", f"-test.run=^{test.name}$"]
        subprocess.run(
            [*ISOLATED, *command, "-test.v", f"-test.timeout={TIMEOUT_S}s"],
            cwd=directory,
            env={"PATH": os.environ["PATH"], "TMPDIR": temporary, "E2E_TEST_MINIMAL": "true"},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            check=False,
        )
    # The exit code also reports goroutines that the test has leaked, which happens with etcd too.
    verdict = re.search(rf"^--- (PASS|SKIP): {test.name} ", log.read_text(errors="replace"), re.MULTILINE)
    outcome = verdict[1].lower() if verdict else "fail"
    note = "" if outcome == test.expected else f" (expected: {test.expected})"
    print(f"{outcome} {test.package} {test.name} {time.monotonic() - began:.0f} s{note}\n", end="", flush=True)
    return outcome


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", help="run only these tests of the list, whatever it expects of them")
    parser.add_argument("--all", action="store_true", help="also run the tests that are expected to fail")
    parser.add_argument("--etcd", action="store_true", help="test etcd itself")
    parser.add_argument("--jobs", type=int, default=4, help="tests that run concurrently (default: 4)")
    parser.add_argument("--work", type=Path, default=ROOT / "target/etcd-suite", help="keeps the test binaries")
    parser.add_argument("--logs", type=Path, help="gets one log per test (default: logs in the work directory)")
    options = parser.parse_args()

    listed = read_list()
    if unknown := set(options.names) - {test.name for test in listed}:
        parser.error(f"not in tests.txt: {' '.join(sorted(unknown))}")
    wanted = ("pass", "fail") if options.all else ("pass",)
    tests = [test for test in listed if (test.name in options.names if options.names else test.expected in wanted)]

    work = options.work.resolve()
    logs = options.logs or work / "logs"
    for directory in (work, logs):
        directory.mkdir(parents=True, exist_ok=True)
    sources = Path(json.loads(subprocess.check_output(["go", "mod", "download", "-json", MODULE], cwd="/"))["Dir"])
    tools = Path(subprocess.check_output([HERE.parent / "install-etcd"], text=True).strip())
    server = tools / "etcd" if options.etcd else Path(os.environ.get("QUORATE_BIN", ROOT / "target/debug/quorate"))
    subprocess.run([*ISOLATED, "true"], check=True)

    with tempfile.TemporaryDirectory() as temporary, ThreadPoolExecutor(options.jobs) as pool:
        programs = Path(temporary)
        for name, target in (("etcd", server), ("etcdctl", tools / "etcdctl"), ("etcdutl", tools / "etcdutl")):
            (programs / name).symlink_to(target.resolve(strict=True))
        # The first line is "etcd Version: 3.7.5".
        server_version = subprocess.check_output([programs / "etcd", "--version"], text=True).split()[2]
        for package in sorted({test.package for test in tests}):
            build(sources, package, work, server_version)
        alone = [test for test in tests if test.name in ALONE]
        concurrent = [test for test in tests if test.name not in ALONE]
        tests = alone + concurrent
        outcomes = [run(test, sources, work, programs, logs) for test in alone]
        outcomes += pool.map(lambda test: run(test, sources, work, programs, logs), concurrent)

    print(", ".join(f"{count} {outcome}" for outcome, count in Counter(outcomes).most_common()), f"(logs: {logs})")
    failed = [test.name for test, outcome in zip(tests, outcomes, strict=True) if test.expected == "pass" != outcome]
    if failed:
        print("FAILED:", *failed)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
