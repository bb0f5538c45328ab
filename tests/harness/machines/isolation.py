"""Runs a command in namespaces of its own, so that the kernel cleans up after the test bed.

Mounts, loop devices, networks and disks disappear with the last process of the run. Only cgroups
outlive their processes. They are removed here, or by the next run if this one gets SIGKILL.
"""

import fcntl
import os
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.harness.machines.cgroups import Cgroup, hierarchies

CGROUP_VARIABLE: Final = "MACHINES_CGROUP"
SCRATCH: Final = Path("/run")
"""A private tmpfs. It also hides the host's systemd and named network namespaces."""
_PREFIX: Final = "trimast-machines-"


def run_isolated(command: Sequence[str]) -> int:
    """Return the exit code of the command, once nothing of it is left."""
    cgroup = _claim_cgroup()
    namespaces = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    # The shell stays process 1, and reaps orphans.
    script = f'mount -t tmpfs -o mode=755,size=90% run {SCRATCH}; ip link set lo up; "$@"; exit'
    try:
        with subprocess.Popen(
            ["setpriv", "--pdeathsig=KILL", *namespaces, "sh", "-ec", script, "sh", *command],
            env=os.environ | {CGROUP_VARIABLE: cgroup.name},
        ) as process:
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                signal.signal(number, lambda *_: process.kill())
            return process.wait()
    finally:
        cgroup.destroy()


def _claim_cgroup() -> Cgroup:
    """Create a cgroup that is locked until this process exits, and remove those of dead runs."""
    root = hierarchies()[0]
    root_lock = os.open(root, os.O_RDONLY)
    fcntl.flock(root_lock, fcntl.LOCK_EX)
    for directory in root.glob(f"{_PREFIX}*"):
        if _try_lock(directory):
            Cgroup(directory.name).destroy()
    cgroup = Cgroup(f"{_PREFIX}{os.getpid()}")
    cgroup.create()
    _try_lock(cgroup.path)
    os.close(root_lock)
    return cgroup


def _try_lock(directory: Path) -> bool:
    try:
        fcntl.flock(os.open(directory, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError, FileNotFoundError:
        return False
    return True
