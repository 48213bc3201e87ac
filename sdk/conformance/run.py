#!/usr/bin/env python3
"""Runs the conformance suite. `.ci/suite conformance` builds the drivers first."""

import argparse
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))
from tests.support.fixtures import run_pytest

PARSER = argparse.ArgumentParser(description=__doc__)
PARSER.add_argument("filters", nargs="*", help="run only the cells whose names contain one of these")
PARSER.add_argument("--zookeeper", action="store_true", help="use Apache ZooKeeper instead of Quorate")
PARSER.add_argument("--released", nargs=2, metavar=("CHECKOUT", "BINARY"), required=True, help="an earlier release")
PARSER.add_argument("--jobs", type=int, default=40, help="how many cells run concurrently")

if __name__ == "__main__":
    PARSER.parse_intermixed_args()
    run_pytest(Path(__file__).with_name("test_safety.py"))
