"""Finds out which version of cgroups this machine has, and whether the launcher may use it."""

import os

from agent.launcher.cgroups import v1, v2
from agent.launcher.cgroups.abandoned import drop_abandoned, lock_mount
from agent.launcher.cgroups.contract import Groups
from agent.launcher.cgroups.no_cgroups import NoGroups
from agent.launcher.cgroups.v1 import V1Groups
from agent.launcher.cgroups.v2 import V2Groups
from agent.launcher.log_line import log

_SYSTEMD = "name=systemd"


def find_groups(root: str) -> Groups:
    """Return the best cgroup implementation that the launcher can use.

    Args:
        root: The path of the launcher's cgroups below each mount, like "trimast/0123abcd", or "" to
            use no cgroups.
    """
    if not root:
        return NoGroups("cgroups are not wanted")
    with open("/proc/self/mountinfo", encoding="utf-8", errors="surrogateescape") as file:
        unified, mounts = cgroup_mounts(file.read())
    if not unified and not mounts:
        return NoGroups("no cgroups are mounted on this machine")
    why = ""
    for make in (_find_v2, _find_v1):
        try:
            found = make(unified, mounts, root)
        except OSError as error:
            why = f"cgroups cannot be created: {error.strerror or error}: {error.filename}"
            continue
        if not isinstance(found, str):
            return found
        why = why or found
    return NoGroups(why)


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
            _drop_abandoned([unified], root)
    return groups


def _find_v1(unified: str, mounts: dict[str, str], root: str) -> Groups | str:
    lacking = _lacking(mounts, v1.NEEDED)
    if lacking:
        return f"cgroup v1 lacks {lacking}"
    every_mount = hierarchies(unified, mounts)
    with lock_mount(mounts["pids"]) as is_locked:
        groups = V1Groups(mounts, root, own_place=mounts.get(_SYSTEMD, ""), hierarchies=every_mount)
        groups.enter_own()
        if is_locked:
            _drop_abandoned(every_mount, root)
    return groups


def _drop_abandoned(hierarchies: list[str], root: str) -> None:
    above, own = os.path.split(root)
    try:
        for name in drop_abandoned(
            [os.path.join(mount_point, above) for mount_point in hierarchies], own
        ):
            log("abandoned_cgroups_removed", group=f"{above}/{name}")
    except OSError as error:
        log("abandoned_cgroups_not_removed", error=str(error))


def _lacking(available: "dict[str, str] | list[str]", needed: tuple[str, ...]) -> str:
    return ", ".join(name for name in needed if name not in available)


def cgroup_mounts(mountinfo: str) -> tuple[str, dict[str, str]]:
    """Return the cgroup v2 mount point (or ""), and the mount point of each v1 controller."""
    unified = ""
    mounts: dict[str, str] = {}
    for line in mountinfo.splitlines():
        before, _, after = line.partition(" - ")
        mount_point, fields = before.split()[4], after.split()
        if fields[0] == "cgroup2":
            unified = unified or mount_point
        elif fields[0] == "cgroup":
            for option in fields[2].split(","):
                mounts.setdefault(option, mount_point)
    return unified, mounts


def hierarchies(unified: str, mounts: dict[str, str]) -> list[str]:
    """Return the distinct mount points in a result of `cgroup_mounts`."""
    return sorted({*mounts.values(), unified} - {""})
