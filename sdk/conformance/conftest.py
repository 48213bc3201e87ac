"""Adds up the availability suite's cells per kind of lock."""

import pytest


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reports = terminalreporter.getreports("passed") + terminalreporter.getreports("failed")
    cells = [cell for report in reports for cell in report.user_properties]
    for lock in dict(cells):
        terminalreporter.line(f"{lock}: {cells.count((lock, True))} passed, {cells.count((lock, False))} failed")
