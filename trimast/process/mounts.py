"""Reads the mount table of this process. The format is described in proc_pid_mountinfo(5)."""

import os
import re
from typing import Final, NamedTuple

_NETWORK_FILE_SYSTEMS: Final = frozenset(
    {"beegfs", "ceph", "cifs", "fuse.glusterfs", "gpfs", "lustre", "nfs", "nfs4", "smb3"}
)


class Mount(NamedTuple):
    """A mounted file system.

    Attributes:
        device: The number that `os.stat` reports as `st_dev`.
        kind: The type of the file system, such as "ext4".
        options: The options of the file system, not those of this mount point.
    """

    device: int
    path: str
    kind: str
    options: list[str]


def read_mounts() -> list[Mount]:
    """Return the mounts that this process sees. Raises OSError if /proc is not mounted."""
    with open("/proc/self/mountinfo", "rb") as file:
        return parse_mounts(os.fsdecode(file.read()))


def find_mount(path: os.PathLike[str]) -> Mount | None:
    """Return the mount of a path, which need not exist, or None if that is unknown."""
    try:
        mounts = {mount.path: mount for mount in read_mounts()}
    except OSError:
        return None
    enclosing = os.path.realpath(path)
    while enclosing not in mounts and enclosing != "/":
        enclosing = os.path.dirname(enclosing)
    return mounts.get(enclosing)


def is_on_network_file_system(path: os.PathLike[str]) -> bool:
    """Return whether a path, which need not exist, is known to be on a network file system."""
    mount = find_mount(path)
    return mount is not None and mount.kind in _NETWORK_FILE_SYSTEMS


def parse_mounts(mountinfo: str) -> list[Mount]:
    """Return the mounts in the text of a mountinfo file."""
    mounts = []
    for line in filter(None, mountinfo.split("\n")):
        before, _, after = line.partition(" - ")
        _, _, device, _, escaped, *_ = before.split(" ")
        kind, _, options = after.split(" ", 2)
        major, minor = map(int, device.split(":"))
        path = re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), escaped)
        mounts.append(Mount(os.makedev(major, minor), path, kind, options.split(",")))
    return mounts
