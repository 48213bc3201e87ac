"""Runs `quorate` in place of the interpreter, for `python -m quorate_server` and `uvx WHEEL`."""

import os
import signal
import sys

from . import find_binary


def main() -> None:
    # Python ignores these signals, and the commands of `quorate lock` would inherit that.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    os.execv(find_binary(), ["quorate", *sys.argv[1:]])


if __name__ == "__main__":
    main()
