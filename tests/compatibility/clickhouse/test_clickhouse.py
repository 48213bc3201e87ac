"""Runs one ClickHouse workload against a server with Keeper's feature flags and against one without.

Requires `pip install chdb-core`. pytest's option -s shows the requests and times.
"""

import socket
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

from tests.support.product import ENVIRONMENT, QUORATE, ROOT, free_port, serve

CLICKHOUSE = """<clickhouse>
  <zookeeper><node><host>127.0.0.1</host><port>{port}</port></node></zookeeper>
  <keeper_map_path_prefix>/maps</keeper_map_path_prefix>
</clickhouse>"""
MAP = "CREATE TABLE {} (k UInt64, v String) ENGINE = KeeperMap('/a/b/c/{}') PRIMARY KEY k"
REPLICATED = "CREATE TABLE r{} (k UInt64) ENGINE = ReplicatedMergeTree('/a/b/r/{}', 'one') ORDER BY k"
WORK = [
    ("create 20 tables", [MAP.format(f"t{n}", n) for n in range(20)]),
    ("insert 5,000 rows", ["INSERT INTO t0 SELECT number, toString(number) FROM numbers(5000)"]),
    ("read them", ["SELECT count(), sum(toUInt64(v)) FROM t0"]),
    ("drop the tables", [f"DROP TABLE t{n} SYNC" for n in range(20)]),
    ("create 20 replicated tables", [REPLICATED.format(n, n) for n in range(20)]),
    ("drop these", [f"DROP TABLE r{n} SYNC" for n in range(20)]),
]


def requests(port):
    with socket.create_connection(("127.0.0.1", port), timeout=10) as connection:
        connection.sendall(b"srvr")
        lines = connection.makefile().read().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("Received:"))


def work(folder, port):
    """A process has one ClickHouse, so each server gets one of its own."""
    from chdb import session

    config = Path(folder, "clickhouse.xml")
    config.write_text(CLICKHOUSE.format(port=port))
    clickhouse = session.Session(f"{folder}/clickhouse?config-file={config}")
    clickhouse.query("CREATE DATABASE d")
    clickhouse.query("USE d")
    for name, queries in WORK:
        before, begun = requests(port), time.monotonic()
        answers = "".join(str(clickhouse.query(query) or "") for query in queries).strip()
        print(name, requests(port) - before, f"{time.monotonic() - begun:.3f}", answers, sep="\t")


def play(cleanup: ExitStack, folder: Path, has_flags: bool) -> list[list[str]]:
    folder.mkdir()
    port = free_port()
    settings = [f"clientPort={port}", "clientPortAddress=127.0.0.1", "admin.enableServer=false"]
    server = serve(cleanup, folder / "data", settings)
    # It waits for the server. A znode of that name is read in place of the flags.
    first = ["ls", "/"] if has_flags else ["create", "--parents", "/keeper/feature_flags", ""]
    subprocess.run([QUORATE, *first, "-s", f"127.0.0.1:{port}"], check=True, stdout=subprocess.DEVNULL)
    variables = ENVIRONMENT | {"PYTHONPATH": str(ROOT)}
    said = subprocess.check_output([sys.executable, __file__, folder, str(port)], env=variables, text=True, timeout=300)
    server.terminate()
    server.wait()
    log = subprocess.check_output([QUORATE, "log", "dump", f"{folder}/data"], text=True)
    assert " recursively, " not in log, "ClickHouse sent a recursive delete, which fails for a large subtree"
    return [row.split("\t") for row in said.splitlines()]


def test_feature_flags_change_no_result(tmp_path: Path, cleanup: ExitStack) -> None:
    plain, flagged = play(cleanup, tmp_path / "plain", False), play(cleanup, tmp_path / "flagged", True)
    print("\n| | requests without flags | with | seconds without | with |\n|---|---:|---:|---:|---:|")
    for one, other in zip(plain, flagged, strict=True):
        assert one[3] == other[3], (one, other)
        print(f"| {one[0]} | {one[1]} | {other[1]} | {one[2]} | {other[2]} |")


if __name__ == "__main__":
    work(sys.argv[1], int(sys.argv[2]))
