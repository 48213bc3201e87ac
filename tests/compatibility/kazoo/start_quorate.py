"""Has kazoo's own tests start Quorate where they start Java.

A pytest plug-in. kazoo's test harness writes a zoo.cfg for each server and runs
ZooKeeper with it: `java ... -Dname=value ... QuorumPeerMain zoo.cfg`. The file and
the properties are handed over as they are.
"""

import os
import subprocess
from collections.abc import Sequence
from typing import Any

from kazoo.testing import common

BINARY = os.environ["QUORATE_BIN"]


def start(args: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
    """As `subprocess.Popen`, for the one command that the harness runs."""
    *flags, configuration = args
    environment = dict(os.environ)
    environment["SERVER_JVMFLAGS"] = " ".join(flag for flag in flags if flag.startswith("-D"))
    return subprocess.Popen([BINARY, "serve", configuration], env=environment, **options)


class Starter:
    """Stands in for the module `subprocess` in the harness."""

    Popen = staticmethod(start)


common.subprocess = Starter
