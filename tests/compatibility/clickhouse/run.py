#!/usr/bin/env python3
"""Runs one ClickHouse workload against a server with Keeper's feature flags and against one without.

Requires `pip install chdb-core`. QUORATE_BIN names the binary (default: target/quick/quorate).
"""

import os
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

QUORATE = os.environ.get("QUORATE_BIN", "target/quick/quorate")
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


def play(has_flags):
    with tempfile.TemporaryDirectory() as folder:
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        config = Path(folder, "zoo.cfg")
        config.write_text(
            f"dataDir={folder}/data\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n"
        )
        server = subprocess.Popen([QUORATE, "serve", config], stderr=subprocess.DEVNULL)
        try:
            # It waits for the server. A znode of that name is read in place of the flags.
            first = ["ls", "/"] if has_flags else ["create", "--parents", "/keeper/feature_flags", ""]
            subprocess.run([QUORATE, *first, "-s", f"127.0.0.1:{port}"], check=True, stdout=subprocess.DEVNULL)
            said = subprocess.check_output([sys.executable, __file__, folder, str(port)], text=True, timeout=300)
        finally:
            server.terminate()
            server.wait()
        log = subprocess.check_output([QUORATE, "log", "dump", f"{folder}/data"], text=True)
    assert " recursively, " not in log, "ClickHouse sent a recursive delete, which fails for a large subtree"
    return [row.split("\t") for row in said.splitlines()]


def main():
    plain, flagged = play(False), play(True)
    print("| | requests without flags | with | seconds without | with |\n|---|---:|---:|---:|---:|")
    for one, other in zip(plain, flagged, strict=True):
        assert one[3] == other[3], (one, other)
        print(f"| {one[0]} | {one[1]} | {other[1]} | {one[2]} | {other[2]} |")


if __name__ == "__main__":
    if len(sys.argv) == 3:
        work(sys.argv[1], int(sys.argv[2]))
    else:
        main()
