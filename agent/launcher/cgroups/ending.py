"""Signals a changing list of processes without ever hitting a reused pid."""

import os
import signal
from collections.abc import Callable

from trimast.edge.system_calls import pidfd_open, pidfd_send_signal


def kill_listed(list_pids: Callable[[], list[int]], number: int = signal.SIGKILL) -> bool:
    """Signal the listed processes, and return True if the list was empty."""
    pids = list_pids()
    if not pids:
        return True
    handles = {pid: handle for pid in set(pids) if (handle := _open(pid)) != -1}
    try:
        # A pid that is still listed now belongs to the process whose pidfd we hold.
        for pid in list_pids():
            if pid in handles:
                _send(handles[pid], number)
    finally:
        for handle in handles.values():
            os.close(handle)
    return False


def _open(pid: int) -> int:
    try:
        return pidfd_open(pid)
    except OSError:
        return -1


def _send(handle: int, number: int) -> None:
    try:
        pidfd_send_signal(handle, number)
    except OSError:
        return  # The process has exited, or belongs to a user that we may not signal.
