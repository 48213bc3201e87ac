"""Tests how ensembles begin, with real processes. `.ci/suite founding` runs this with the variables below.

The cases are named scenario/NAME, tls/NAME, kill/NAME/PART, release/NAME/PART, sample/COMMIT/NAME and schedule/SEED.
Each runs in its own PID and network namespaces, which have only the loopback interface. Requires root, iproute2,
nftables, strace and ZooKeeper, and openssl outside the CI tier.

  QUORATE_BIN          the server (default: target/debug/quorate)
  QUORATE_RELEASED     a released server, for the cases release/...
  QUORATE_ETCD_TOOLS   a directory with etcd, etcdctl and etcdutl
  QUORATE_PATIENCE_S   the limit of each wait (default: 120)
"""

import argparse
import os
from pathlib import Path

from tests.support.fixtures import run_pytest

from .cases import all_cases


def seed_range(text: str) -> range:
    first, _, last = text.partition("..")
    return range(int(first), int(last or first) + 1)


PARSER = argparse.ArgumentParser("founding", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
PARSER.add_argument("prefixes", nargs="*", help="run only the cases whose names begin with one of these")
PARSER.add_argument("--ci", action="store_true", help="run only the cases of the CI tier")
PARSER.add_argument("--seeds", type=seed_range, default="1..200", help="the schedules, as N or FIRST..LAST")
PARSER.add_argument("--jobs", type=int, default=3 * (os.cpu_count() or 1), help="how many cases run concurrently")
PARSER.add_argument("--output", type=Path, default="target/founding", help="where failed cases are kept")
PARSER.add_argument("--list", action="store_true", help="print the names of the cases instead of running them")


def select(options: argparse.Namespace) -> list[str]:
    cases, prefixes = all_cases(options.seeds), tuple(options.prefixes or [""])
    names = [name for name, case in cases.items() if name.startswith(prefixes) and (case.is_in_ci or not options.ci)]
    if unmatched := [prefix for prefix in prefixes if not any(name.startswith(prefix) for name in names)]:
        PARSER.error(f"no case begins with {unmatched[0]!r}; --list prints the names")
    return names


if __name__ == "__main__":
    options = PARSER.parse_intermixed_args()
    names = select(options)
    if options.jobs < 1:
        PARSER.error("--jobs must be at least 1")
    if options.list:
        print(*names, sep="\n")
    else:
        run_pytest(Path(__file__).with_name("test_founding.py"), "--durations=10", jobs=min(options.jobs, len(names)))
