#!/usr/bin/env python3
"""Tests the web console in Chromium. Each test file lists its requirements."""

import argparse
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[3]))
from tests.support.fixtures import run_pytest

PARSER = argparse.ArgumentParser(description=__doc__)
PARSER.add_argument("pictures", nargs="?", metavar="DIR", help="save screenshots; the manual's are in docs/console")
PARSER.add_argument("--large", action="store_true", help="measure each view with a million znodes, 10,000 contenders")

if __name__ == "__main__":
    here = Path(__file__).parent
    run_pytest(here / "test_console.py" if PARSER.parse_intermixed_args().large else here)
