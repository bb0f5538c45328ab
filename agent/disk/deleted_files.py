"""Finds the files that tasks have deleted but still hold, which no walk of a directory shows."""

import os
import re
import stat
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import chain, pairwise
from pathlib import Path
from typing import Final, NamedTuple

from trimast.agent.disk.failed_writes import estimate_end_of_write
from trimast.agent.runtime.isolation import cgroup_name
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.footprints import NO_FOOTPRINT, Footprint, Grid, Sampler
from trimast.model.ids import LaunchId
from trimast.model.units import STAT_BLOCK_BYTES
from trimast.process.system_calls import has_same_descriptors

_REMEMBERED_MAX: Final = 50_000
"""Further files count once for each descriptor, which bounds the memory of the agent."""
_RING: Final = "anon_inode:[io_uring]"
_HELD_FILE: Final = re.compile(rb"^scm_fds:\s+[1-9]|\(deleted\)$")
"""Matches a line in the fdinfo of a socket with queued files, or of a ring with a deleted one."""


class DeletedFiles(NamedTuple):
    """The deleted files of a task.

    Attributes:
        may_be_more: Whether the kernel holds files for the task whose size it does not reveal.
    """

    size: Size = Size()
    footprint: Footprint = NO_FOOTPRINT
    may_be_more: bool = False


def measure_deleted_files(
    main_pids: Mapping[LaunchId, int], device: int, grid: Grid
) -> dict[LaunchId, DeletedFiles]:
    """Measure the deleted files on a device that each task has open or mapped.

    This blocks. A file that several of these tasks hold counts for one of them.
    """
    sizes: dict[LaunchId, Size] = {}
    samplers = {launch: Sampler(grid) for launch in main_pids}
    seen: set[int] = set()
    incomplete: set[LaunchId] = set()
    for pid, launch in _find_descriptor_tables(main_pids):
        if _has_hidden_files(pid):
            incomplete.add(launch)
            sizes.setdefault(launch, Size())
        for path, _link, info in _list_deleted(pid, device):
            if info.st_ino in seen:
                continue
            if len(seen) < _REMEMBERED_MAX:
                seen.add(info.st_ino)
            size = Size(info.st_blocks * STAT_BLOCK_BYTES, 1)
            sizes[launch] = sizes.get(launch, Size()).plus(size)
            samplers[launch].add_file(info, size, partial(_reopen, path, info))
    return {
        launch: DeletedFiles(size, samplers[launch].build(), launch in incomplete)
        for launch, size in sizes.items()
    }


def find_deleted_file_writers(
    main_pids: Mapping[LaunchId, int], device: int, since_s: Mapping[LaunchId, float]
) -> set[LaunchId]:
    """Return the tasks that may have written to a deleted file on a device. This blocks.

    Args:
        since_s: For each task, the time of the wall clock before which writes do not count.
    """
    return {
        launch
        for pid, launch in _find_descriptor_tables(main_pids)
        for _path, link, info in _list_deleted(pid, device)
        # The mode of a link in /proc is the access mode of its descriptor.
        if link.st_mode & stat.S_IWUSR or estimate_end_of_write(info) >= since_s[launch]
    }


def _reopen(link: str, info: os.stat_result) -> int:
    """Open the file of a link in /proc, unless the task has reused that link. Raises OSError."""
    # The link could lead to any device by now, which the agent must not open for the task.
    handle = os.open(link, os.O_PATH)
    try:
        if not os.path.samestat(os.fstat(handle), info):
            raise FileNotFoundError(link)
        return os.open(f"/proc/self/fd/{handle}", os.O_RDONLY | os.O_NONBLOCK)
    finally:
        os.close(handle)


def _find_descriptor_tables(main_pids: Mapping[LaunchId, int]) -> Iterator[tuple[int, LaunchId]]:
    """Yield the ID of each process of the tasks, and of each thread with its own descriptors."""
    for pid, launch in _find_processes(main_pids).items():
        yield pid, launch
        with suppress(OSError):  # The process has exited.
            threads = map(int, os.listdir(f"/proc/{pid}/task"))  # The main thread comes first.
            for previous, thread in pairwise(threads):
                if _has_other_descriptors(thread, previous):
                    yield thread, launch


def _has_other_descriptors(thread: int, other: int) -> bool:
    with suppress(OSError):
        return not has_same_descriptors(thread, other)
    with suppress(OSError):  # Containers forbid that call. Since Linux 6.2, the size is a count.
        return os.stat(f"/proc/{thread}/fd").st_size != os.stat(f"/proc/{other}/fd").st_size
    return True  # One of them has exited.


def _has_hidden_files(pid: int) -> bool:
    """Return whether files are queued in a socket of a process, or deleted but in its io_uring."""
    open_rings: set[int] = set()
    for link, target in _list_links(pid, "fd"):
        if target != _RING and not target.startswith("socket:"):
            continue
        with suppress(OSError), open(f"/proc/{pid}/fdinfo/{link.name}", "rb") as lines:
            if any(map(_HELD_FILE.search, lines)):
                return True
            if target == _RING:
                open_rings.add(link.stat().st_ino)
    for link, target in _list_links(pid, "map_files"):
        with suppress(OSError):
            if target == _RING and link.stat().st_ino not in open_rings:
                return True  # Only a descriptor would list the files of this ring.
    return False


def _list_links(pid: int, table: str) -> Iterator[tuple[os.DirEntry[str], str]]:
    """Yield each link in a directory of a process, and its target, until the process exits."""
    with suppress(OSError), os.scandir(f"/proc/{pid}/{table}") as links:
        for link in links:
            with suppress(OSError):
                yield link, os.readlink(link.path)


def _find_processes(main_pids: Mapping[LaunchId, int]) -> dict[int, LaunchId]:
    """Return the processes in the session or the cgroup of each task, and their descendants."""
    by_session = {pid: launch for launch, pid in main_pids.items()}
    by_cgroup = {os.fsencode(cgroup_name(launch)): launch for launch in main_pids}
    launches = dict(by_session)
    children: dict[int, list[int]] = {}
    for pid in map(int, filter(str.isdecimal, os.listdir("/proc"))):
        with suppress(OSError, ValueError):  # The process has exited.
            fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
            parent, _group, session = map(int, fields[1:4])
            children.setdefault(parent, []).append(pid)
            if session in by_session:
                launches[pid] = by_session[session]
            elif session:  # Threads of the kernel have none.
                names = Path(f"/proc/{pid}/cgroup").read_bytes().replace(b"/", b" ").split()
                for name in by_cgroup.keys() & names:
                    launches[pid] = by_cgroup[name]
    pending = list(launches)
    while pending:
        parent = pending.pop()
        for child in children.pop(parent, ()):
            launches.setdefault(child, launches[parent])
            pending.append(child)
    return launches


def _list_deleted(pid: int, device: int) -> Iterator[tuple[str, os.stat_result, os.stat_result]]:
    """Yield each link in /proc to a deleted file on a device, its status, and that of the file."""
    devices = {device}
    with suppress(OSError):
        # The files of a container have the device of its overlay, not that of the disk.
        root_device = os.stat(f"/proc/{pid}/root").st_dev
        if root_device != os.stat("/").st_dev:
            devices.add(root_device)
    for link, target in chain(_list_links(pid, "fd"), _list_links(pid, "map_files")):
        # The name comes first, because the status of a file on a hung mount blocks.
        if not target.endswith(" (deleted)"):
            continue
        with suppress(OSError):
            info = link.stat()
            if info.st_dev in devices and not info.st_nlink:
                yield link.path, link.stat(follow_symlinks=False), info
