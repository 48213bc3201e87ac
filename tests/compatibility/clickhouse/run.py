#!/usr/bin/env python3
"""Runs the ClickHouse test, and prints its table. Arguments go to pytest."""

import sys
from pathlib import Path

import pytest

sys.exit(pytest.main([str(Path(__file__).parent), "-s", *sys.argv[1:]]))
