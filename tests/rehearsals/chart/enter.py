"""Becomes a process of a container: enter.py create|join SPEC.json COMMAND...

It must start in the container's namespaces. `create` first mounts the container's file systems.
"""

import ctypes
import json
import os
import signal
import socket
import sys

# From linux/mount.h and linux/prctl.h.
MS_RDONLY, MS_REMOUNT, MS_BIND = 1, 32, 4096
PR_SET_PDEATHSIG, PR_SET_NO_NEW_PRIVS = 1, 38


def libc(function: str, *arguments: bytes | int | None) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments):
        raise OSError(ctypes.get_errno(), f"{function}{arguments}: {os.strerror(ctypes.get_errno())}")


def main(mode: str, path: str, *command: str) -> None:
    with open(path) as file:
        spec = json.load(file)
    if mode == "create":
        socket.sethostname(spec["hostname"])
        for target, (source, is_read_only) in spec["mounts"].items():
            point = (spec["root"] + target).encode()
            libc("mount", source.encode(), point, None, MS_BIND, None)
            if is_read_only:
                libc("mount", None, point, None, MS_REMOUNT | MS_BIND | MS_RDONLY, None)
    with open(f"{spec['cgroup']}/cgroup.procs", "w") as processes:
        processes.write("0")
    os.chroot(spec["root"])
    os.chdir(spec["directory"])
    os.setgroups(spec["groups"])
    os.setgid(spec["gid"])
    os.setuid(spec["uid"])
    libc("prctl", PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    # Changing the user has cleared this signal.
    libc("prctl", PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    os.execve(os.path.join(spec["environment"]["PATH"], command[0]), command, spec["environment"])


if __name__ == "__main__":
    main(*sys.argv[1:])
