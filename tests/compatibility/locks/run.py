#!/usr/bin/env python3
"""Checks the CLI against the locks of Curator, kazoo and Kafka. test_layouts.py lists the requirements."""

import argparse
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[3]))
from tests.support.fixtures import run_pytest

PARSER = argparse.ArgumentParser(description=__doc__)
PARSER.add_argument("--kafka", action="store_true", help="also fetch Kafka 3.9 with Maven and check two brokers")
PARSER.add_argument("--screenshot", type=Path, metavar="FILE", help="save the Locks page as PNG; implies --kafka")
PARSER.add_argument("--port", type=int, default=27000, help="first of five consecutive ports (default: 27000)")

if __name__ == "__main__":
    PARSER.parse_args()
    run_pytest(Path(__file__).with_name("test_layouts.py"))
