"""Removes the cgroups of launchers that will never return, as after a work directory was deleted.

A launcher that restarts removes its own: see `task_cgroups.py`. The cgroups of others are removed
once they are empty.
"""

import contextlib
import fcntl
import os
import time
from collections.abc import Iterable, Iterator
from typing import Final

from agent.launcher.cgroups.contract import LAUNCHER
from agent.launcher.cgroups.files import (
    folders_below,
    folders_in,
    open_folder,
    read_numbers,
    remove_folder,
)

LOCK_TIMEOUT_S: Final = 2.0
_PAUSE_S: Final = 0.01


@contextlib.contextmanager
def lock_mount(mount: str) -> Iterator[bool]:
    """Lock the cgroup mount, so that no other launcher removes our new, still empty cgroups.

    Yields:
        False if locking timed out, in which case nothing may be removed.
    """
    folder = open_folder(mount)
    end_s = time.monotonic() + LOCK_TIMEOUT_S
    try:
        while not (is_locked := _try_to_lock(folder)) and time.monotonic() < end_s:
            time.sleep(_PAUSE_S)
        yield is_locked
    finally:
        os.close(folder)


def drop_abandoned(parents: Iterable[str], own: str) -> list[str]:
    """Remove abandoned cgroups, and return their names. Raises OSError.

    The caller must hold `lock_mount`.

    Args:
        parents: The directory that holds the cgroups of all launchers, in each hierarchy.
        own: The name of the calling launcher's cgroup.
    """
    opened = [open_folder(parent) for parent in dict.fromkeys(parents) if os.path.isdir(parent)]
    try:
        names = {name for parent in opened for name in folders_in(parent)} - {own}
        dropped = [name for name in sorted(names) if _is_abandoned(opened, name)]
        for name in dropped:
            for parent in opened:
                for folder in folders_below(parent, name):
                    remove_folder(parent, folder)
        return dropped
    finally:
        for parent in opened:
            os.close(parent)


def _try_to_lock(folder: int) -> bool:
    try:
        fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _is_abandoned(parents: list[int], name: str) -> bool:
    folders = [(parent, folder) for parent in parents for folder in folders_below(parent, name)]
    if not any(folder == f"{name}/{LAUNCHER}" for _, folder in folders):
        return False  # Not made by a launcher.
    return not any(read_numbers(parent, f"{folder}/cgroup.procs") for parent, folder in folders)
