"""The helper that starts a master again after a drill, if it has no other supervisor."""

import os
import select
import sys
import time
from pathlib import Path
from typing import Final

from trimast.local.lifecycle import cluster_in, start_one
from trimast.process.system_calls import close_other_files, pidfd_open

EXIT_TIMEOUT_S: Final = 30.0
RESTART_DELAY_S: Final = 1.0
"""Longer than an election, so that another master takes over."""


def _restart(pid: str, master_id: str, local_dir: str, *arguments: str) -> None:
    """Start the master again if it exits soon. Descriptor 0 is a pipe to that master."""
    close_other_files()
    master = pidfd_open(int(pid))
    os.write(0, b"1")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    if not select.select([master], [], [], EXIT_TIMEOUT_S)[0]:
        return  # The drill was abandoned.
    time.sleep(RESTART_DELAY_S)
    if not local_dir:
        os.execv(sys.executable, [sys.executable, *arguments])
    start_one(cluster_in(Path(local_dir)), master_id)


if __name__ == "__main__":
    _restart(*sys.argv[1:])
