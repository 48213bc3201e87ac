#!/usr/bin/env python3
"""Counts the holders that stop when their server, the leader, is killed or frozen, and prints JSON samples.

The faults and the judge are those of sdk/conformance/availability.py, but clients and servers have their default
settings. It needs root, and has the requirements of sdk/conformance/measure.py.
"""

import contextlib
import json
import shutil
import sys
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.path += [str(ROOT), str(ROOT / "sdk/conformance")]
from faults import FAULTS, Stage  # noqa: E402
from holders import BUILD  # noqa: E402
from hosts import ZOOKEEPER_SETTINGS, leader_first, three_hosts  # noqa: E402
from measure import LANGUAGES  # noqa: E402
from test_availability import finish, place  # noqa: E402
from users import Cell, Lock, User  # noqa: E402

from tests.support.product import QUORATE, use_known_environment  # noqa: E402

# Replaces the suite's settings with the defaults of `quorate serve`. A zoo.cfg must state these three.
ZOOKEEPER_SETTINGS[:] = ["tickTime=2000", "initLimit=10", "syncLimit=5"]
# The driver's option for each kind of lock.
LOCKS = {"library": Lock("connect", QUORATE), "plain": Lock("plain", "")}
# Curator asks for 60 s, and gets the servers' maximum.
LONGEST_SESSION_S = 40


def measure(fault: str) -> None:
    directory = BUILD / "failover" / fault
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    with three_hosts(directory, is_zookeeper=False) as hosts, contextlib.ExitStack() as stack:
        connect = ",".join(it.address for it in hosts)
        # A timeout of 0 and the option `measure` leave the client and the JVM at their defaults.
        kinds = {
            User(Cell(language, lock, "leader", "hold"), connect, 0, directory): kind
            for language in LANGUAGES
            for kind, lock in LOCKS.items()
        }
        users = list(kinds)
        for user in users:
            stack.callback(user.close)
        place(users, hosts, ["measure"])
        if leader_first(hosts)[0] != hosts[0]:
            sys.exit("the leader changed before the fault: run this again on a quiet machine")
        FAULTS[fault].inject(Stage(hosts, [], users, LONGEST_SESSION_S))
        # A new leader restarts the sessions' timeouts, and expiry can be a tick late.
        time.sleep(LONGEST_SESSION_S + 5)
        finish(users, hosts)
    for user, kind in kinds.items():
        print(f"{fault}, {user.cell.implementation} {kind}: {', '.join(user.failures) or 'kept'}", file=sys.stderr)
        print(json.dumps({"system": kind, "figure": "stopped", "value": int(bool(user.failures))}), flush=True)


def main() -> None:
    use_known_environment()
    for fault in ["killed-leader", "frozen-leader"]:
        measure(fault)


main()
