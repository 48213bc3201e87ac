"""Ends the process if work outlives its lease, because nothing else can stop a thread."""

import os
import threading
from typing import NoReturn

# The code with which `quorate lock` reports a lost lock.
_EXIT_CODE = 123
_ADVICE = "make the work obey its stop signal sooner, or pass exit_on_overrun=False if its store checks tokens"
# The descriptor of standard error. The pytest plugin replaces it with one that is not captured.
stderr = 2
# Counts the closed `testing.Ensemble`s. Work that a test leaves behind has no successor, and must not end later tests.
closed_ensembles = 0


def skip_pause(signalled_at: float, checked_at: float, now: float, timeout_s: float) -> float:
    """Returns the start of the grace. A gap between checks that exceeds the grace is a pause, and does not count."""
    gap_s = now - checked_at
    return min(now, signalled_at + gap_s) if gap_s > timeout_s / 4 else signalled_at


def deadline(signalled_at: float, lost_at: float, timeout_s: float) -> float:
    """Returns when running work has overrun. After a pause, the loss is long past, but the signal is new."""
    return max(lost_at + timeout_s / 24, signalled_at + timeout_s / 4)


def end_process(reason: str, timeout_s: float) -> NoReturn:
    try:
        # Standard error may be a full pipe.
        line = f"{reason}; exiting: {_ADVICE}\n".encode()
        report = threading.Thread(target=os.write, args=(stderr, line), daemon=True)
        report.start()
        report.join(timeout_s / 100)
    finally:
        os._exit(_EXIT_CODE)
