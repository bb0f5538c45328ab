"""Reads the mount table of this process. The format is described in proc_pid_mountinfo(5)."""

import os
import re
from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple

_NETWORK_FILE_SYSTEMS: Final = frozenset(
    {"beegfs", "ceph", "cifs", "fuse.glusterfs", "gpfs", "lustre", "nfs", "nfs4", "smb3"}
)
_SHARED_FILE_SYSTEMS: Final = _NETWORK_FILE_SYSTEMS.union(
    ("9p", "afs", "efs", "gfs2", "glusterfs", "ocfs2", "panfs", "pvfs2", "virtiofs", "wekafs")
)
_LOCAL_FUSE: Final = ("fuse.fuse-overlayfs", "fuse.lxcfs")
_LOCAL_TREES: Final = ("/boot/", "/efi/", "/proc/", "/run/user/", "/sys/")
_FSTAB: Final = "/etc/fstab"


class Mount(NamedTuple):
    """A mounted file system.

    Attributes:
        device: The number that `os.stat` reports as `st_dev`.
        kind: The type of the file system, such as "ext4".
        options: The options of the file system, not those of this mount point.
        is_read_only: Whether the file system or this mount point refuses writes.
    """

    device: int
    path: str
    kind: str
    options: list[str]
    is_read_only: bool = False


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


def has_shared_mounts() -> bool:
    """Return whether this process can write to a file that another machine may also write to."""
    try:
        return bool(list_shared_mounts(read_mounts()))
    except OSError:
        return True


def list_shared_mounts(mounts: Iterable[Mount], fstab: str = _FSTAB) -> list[str]:
    """Return the paths of the writable network and FUSE mounts, and of automounts of those."""
    shared = []
    visible = {mount.path: mount for mount in mounts}  # A mount covers the automount at its path.
    for path, mount in visible.items():
        if f"{path}/".startswith(_LOCAL_TREES):
            continue
        if mount.kind == "autofs":
            mount = _find_automounted(mount, fstab)
        is_fuse = mount.kind.partition(".")[0] == "fuse" and mount.kind not in _LOCAL_FUSE
        # The map of an automounter may lead anywhere.
        is_shared = is_fuse or mount.kind in _SHARED_FILE_SYSTEMS or mount.kind == "autofs"
        if is_shared and not mount.is_read_only:
            shared.append(path)
    return shared


def _find_automounted(automount: Mount, fstab: str) -> Mount:
    """Return what an automount will mount, or the automount itself if fstab does not say."""
    with suppress(OSError), open(fstab, encoding="utf-8", errors="surrogateescape") as file:
        for words in map(str.split, file):
            if len(words) < 4 or words[0].startswith("#"):
                continue
            _, path, kind, flags, *_ = words
            options = flags.split(",")
            if os.path.normpath(_unescape(path)) == automount.path:
                kind = "autofs" if "_netdev" in options else kind
                return Mount(automount.device, automount.path, kind, options, "ro" in options)
    return automount


def parse_mounts(mountinfo: str) -> list[Mount]:
    """Return the mounts in the text of a mountinfo file."""
    mounts = []
    for line in filter(None, mountinfo.split("\n")):
        before, _, after = line.partition(" - ")
        _, _, device, _, escaped, flags, *_ = before.split(" ")
        kind, _, options = after.split(" ", 2)
        major, minor = map(int, device.split(":"))
        is_read_only = "ro" in f"{flags},{options}".split(",")
        number = os.makedev(major, minor)
        mounts.append(Mount(number, _unescape(escaped), kind, options.split(","), is_read_only))
    return mounts


def _unescape(path: str) -> str:
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), path)
