#!/usr/bin/env python3
"""Checks that holders keep working and that free locks are granted, and prints a Markdown table for each fault.

Each fault hits one new ensemble, to which all implementations are connected. `.ci/suite availability` builds the
drivers first.
"""

import argparse
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))
from faults import FAULTS
from holders import IMPLEMENTATIONS

from tests.support.fixtures import run_pytest

PARSER = argparse.ArgumentParser(description=__doc__)
PARSER.add_argument("only", nargs="*", help=f"any of {', '.join([*FAULTS, *IMPLEMENTATIONS])}; the default is all")
PARSER.add_argument("--timeout", type=int, default=10, help="the session timeout in seconds, at most 40")
PARSER.add_argument("--jobs", type=int, default=1, help="how many faults run concurrently")
PARSER.add_argument("--plain", action="store_true", help="also report each client's own lock")
PARSER.add_argument("--released", nargs=2, metavar=("CHECKOUT", "BINARY"), help="also report a release's locks")
PARSER.add_argument("--balanced", action="store_true", help="only report, with one load-balanced address")
PARSER.add_argument("--zookeeper", action="store_true", help="only report, with Apache ZooKeeper")

if __name__ == "__main__":
    arguments = PARSER.parse_intermixed_args()
    if unknown := set(arguments.only) - {*FAULTS, *IMPLEMENTATIONS}:
        PARSER.error(f"not a fault or implementation: {', '.join(unknown)}")
    run_pytest(Path(__file__).with_name("test_availability.py"), jobs=arguments.jobs)
