"""Selects cgroup v2, v1 or a fallback without cgroups, and removes abandoned cgroups."""

import contextlib
import fcntl
import os
import time
from collections.abc import Iterable, Iterator
from typing import Final, NoReturn

from trimast.agent.launcher.cgroups import v1, v2
from trimast.agent.launcher.cgroups.files import (
    directories_below,
    directories_in,
    make_directories,
    open_directory,
    read_numbers,
    remove_directory,
)
from trimast.agent.launcher.cgroups.interface import (
    LAUNCHER,
    PROCESS,
    Bounds,
    Groups,
    Memory,
    Usage,
)
from trimast.agent.launcher.cgroups.v1 import V1Groups
from trimast.agent.launcher.cgroups.v2 import V2Groups
from trimast.agent.launcher.log import log
from trimast.process.mounts import Mount, read_mounts

_SYSTEMD = "name=systemd"
_AGENT_UNIT: Final = "trimast-agent.service"
_KEEPERS: Final = "trimast-keepers"
"""The cgroup of all keepers. They outlive their launchers, which remove their own cgroups."""


def find_groups(root: str) -> Groups:
    """Return the best cgroup implementation that the launcher can use.

    Args:
        root: The path of the launcher's cgroups below each mount, like "trimast/0123abcd", or "" to
            use no cgroups.
    """
    if not root:
        return NoGroups("cgroups are disabled")
    unified, mounts = cgroup_mounts(read_mounts())
    if not unified and not mounts:
        return NoGroups("no cgroups are mounted on this machine")
    reason = ""
    for make in (_find_v2, _find_v1):
        try:
            found = make(unified, mounts, root)
        except OSError as error:
            reason = f"cgroups cannot be created: {error.strerror or error}: {error.filename}"
            continue
        if not isinstance(found, str):
            return found
        reason = reason or found
    return NoGroups(reason)


def leave_agent_unit() -> None:
    """Leave the cgroup of the agent's systemd unit, if this process is in it. Raises OSError.

    Otherwise systemd reports the process as left over whenever the agent restarts.
    """
    with open("/proc/self/cgroup", encoding="utf-8", errors="replace") as file:
        if f"/{_AGENT_UNIT}\n" not in file.read():
            return
    unified, mounts = cgroup_mounts(read_mounts())
    for mount_point in filter(None, (unified, mounts.get(_SYSTEMD))):
        cgroup = os.path.join(mount_point, _KEEPERS)
        make_directories(cgroup)
        with open(os.path.join(cgroup, "cgroup.procs"), "w", encoding="ascii") as members:
            members.write(str(os.getpid()))


def _find_v2(unified: str, mounts: dict[str, str], root: str) -> Groups | str:
    if not unified:
        return f"cgroup v1 lacks {_lacking(mounts, v1.NEEDED)}"
    with open(os.path.join(unified, "cgroup.controllers"), encoding="ascii") as file:
        lacking = _lacking(file.read().split(), v2.NEEDED)
    if lacking:
        return f"cgroup v2 lacks {lacking}"
    with lock_mount(unified) as is_locked:
        groups = V2Groups(unified, root)
        groups.enter_own()
        if is_locked:
            _clean_up_hierarchies([unified], root)
    return groups


def _find_v1(unified: str, mounts: dict[str, str], root: str) -> Groups | str:
    lacking = _lacking(mounts, v1.NEEDED)
    if lacking:
        return f"cgroup v1 lacks {lacking}"
    every_mount = hierarchies(unified, mounts)
    with lock_mount(mounts["pids"]) as is_locked:
        groups = V1Groups(
            mounts, root, own_cgroup=mounts.get(_SYSTEMD, ""), hierarchies=every_mount
        )
        groups.enter_own()
        if is_locked:
            _clean_up_hierarchies(every_mount, root)
    return groups


def _clean_up_hierarchies(hierarchies: list[str], root: str) -> None:
    above, launcher_cgroup = os.path.split(root)
    try:
        for name in drop_abandoned(
            [os.path.join(mount_point, above) for mount_point in hierarchies], launcher_cgroup
        ):
            log("abandoned_cgroups_removed", group=f"{above}/{name}")
    except OSError as error:
        log("abandoned_cgroups_not_removed", error=str(error))


def _lacking(available: dict[str, str] | list[str], needed: tuple[str, ...]) -> str:
    return ", ".join(name for name in needed if name not in available)


def cgroup_mounts(table: Iterable[Mount]) -> tuple[str, dict[str, str]]:
    """Return the cgroup v2 mount point (or ""), and the mount point of each v1 controller."""
    unified = ""
    mounts: dict[str, str] = {}
    for mount in table:
        if mount.kind == "cgroup2":
            unified = unified or mount.path
        elif mount.kind == "cgroup":
            for option in mount.options:
                mounts.setdefault(option, mount.path)
    return unified, mounts


def hierarchies(unified: str, mounts: dict[str, str]) -> list[str]:
    """Return the distinct mount points in a result of `cgroup_mounts`."""
    return sorted({*mounts.values(), unified} - {""})


# Abandoned cgroups belong to launchers that will never return, as after a work directory was
# deleted. They are removed once they are empty. A launcher that restarts removes its own; see
# `agent/launcher/task_cgroups.py`.

LOCK_TIMEOUT_S: Final = 2.0
_LOCK_RETRY_S: Final = 0.01


@contextlib.contextmanager
def lock_mount(mount: str) -> Iterator[bool]:
    """Lock the cgroup mount, so that no other launcher removes our new, still empty cgroups.

    Yields:
        False if locking timed out, in which case nothing may be removed.
    """
    directory = open_directory(mount)
    deadline_s = time.monotonic() + LOCK_TIMEOUT_S
    try:
        while not (is_locked := _try_to_lock(directory)) and time.monotonic() < deadline_s:
            time.sleep(_LOCK_RETRY_S)
        yield is_locked
    finally:
        os.close(directory)


def drop_abandoned(parents: Iterable[str], launcher_cgroup: str) -> list[str]:
    """Remove abandoned cgroups, and return their names. Raises OSError.

    The caller must hold `lock_mount`.

    Args:
        parents: The directory that holds the cgroups of all launchers, in each hierarchy.
        launcher_cgroup: The name of the calling launcher's cgroup.
    """
    opened = [open_directory(parent) for parent in dict.fromkeys(parents) if os.path.isdir(parent)]
    try:
        names = {name for parent in opened for name in directories_in(parent)} - {launcher_cgroup}
        dropped: list[str] = []
        for name in sorted(names):
            if not _is_abandoned(opened, name):
                continue
            # `cgroup.procs` hides the processes of other PID namespaces, but `rmdir` counts them.
            if not all(remove_directory(parent, f"{name}/{LAUNCHER}") for parent in opened):
                continue
            dropped.append(name)
            for parent in opened:
                for directory in directories_below(parent, name):
                    remove_directory(parent, directory)
        return dropped
    finally:
        for parent in opened:
            os.close(parent)


def _try_to_lock(directory: int) -> bool:
    try:
        fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _is_abandoned(parents: list[int], name: str) -> bool:
    directories = [
        (parent, directory) for parent in parents for directory in directories_below(parent, name)
    ]
    if not any(directory == f"{name}/{LAUNCHER}" for _, directory in directories):
        return False  # Not made by a launcher.
    return not any(
        read_numbers(parent, f"{directory}/cgroup.procs") for parent, directory in directories
    )


class NoGroups:
    """The implementation of `Groups` without cgroups. `reason` says why they are unavailable."""

    def __init__(self, reason: str) -> None:
        self.kind = PROCESS
        self.reason = reason

    def make(self, name: str, bounds: Bounds) -> None:
        self._refuse()

    def resize(self, name: str, bounds: Bounds) -> bool:
        self._refuse()

    def exists(self, name: str) -> bool:
        return False

    def list_entries(self, name: str) -> list[str]:
        self._refuse()

    def members(self, name: str) -> list[int]:
        return []

    def kill_all(self, name: str) -> bool:
        return True

    def freeze(self, name: str, frozen: bool) -> None:
        self._refuse()

    def is_frozen(self, name: str) -> bool:
        return False

    def memory(self, name: str) -> Memory:
        return Memory(None, 0, 0)

    def usage(self, name: str) -> Usage:
        self._refuse()

    def count_oom_kills(self, name: str, *, with_children: bool) -> int:
        return 0

    def open_peak(self, name: str) -> int:
        return -1

    def cpu_us(self, name: str, *, has_container: bool = False) -> int | None:
        return None

    def remove(self, name: str) -> bool:
        return True

    def names(self) -> list[str]:
        return []

    def enter_own(self) -> None:
        pass

    def close(self) -> None:
        pass

    def _refuse(self) -> NoReturn:
        raise OSError(95, f"{os.strerror(95)}: {self.reason}")
