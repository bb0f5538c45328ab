"""Reads the mount table of this process. The format is described in proc_pid_mountinfo(5)."""

import os
import re
from typing import NamedTuple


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
