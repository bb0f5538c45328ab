"""Finds the files that tasks have deleted but still hold, which no walk of a directory shows."""

import os
import stat
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from trimast.agent.disk.failed_writes import estimate_end_of_write
from trimast.agent.runtime.isolation import cgroup_name
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.footprints import Footprint, Grid, Sampler
from trimast.model.ids import LaunchId
from trimast.model.units import STAT_BLOCK_BYTES

_REMEMBERED_MAX: Final = 50_000
"""Further files count once for each descriptor, which bounds the memory of the agent."""


def measure_deleted_files(
    main_pids: Mapping[LaunchId, int], device: int, grid: Grid
) -> dict[LaunchId, tuple[Size, Footprint]]:
    """Measure the deleted files on a device that each task has open or mapped.

    This blocks. A file that several of these tasks hold counts for one of them.
    """
    sizes: dict[LaunchId, Size] = {}
    samplers = {launch: Sampler(grid) for launch in main_pids}
    seen: set[int] = set()
    for pid, launch in _find_processes(main_pids).items():
        for path, _link, info in _list_deleted(pid, device):
            if info.st_ino in seen:
                continue
            if len(seen) < _REMEMBERED_MAX:
                seen.add(info.st_ino)
            size = Size(info.st_blocks * STAT_BLOCK_BYTES, 1)
            sizes[launch] = sizes.get(launch, Size()).plus(size)
            samplers[launch].add_file(info, size, partial(_reopen, path, info))
    return {launch: (size, samplers[launch].build()) for launch, size in sizes.items()}


def find_deleted_file_writers(
    main_pids: Mapping[LaunchId, int], device: int, since_s: Mapping[LaunchId, float]
) -> set[LaunchId]:
    """Return the tasks that may have written to a deleted file on a device. This blocks.

    Args:
        since_s: For each task, the time of the wall clock before which writes do not count.
    """
    return {
        launch
        for pid, launch in _find_processes(main_pids).items()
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
    for table in ("fd", "map_files"):
        with suppress(OSError), os.scandir(f"/proc/{pid}/{table}") as links:
            for link in links:
                with suppress(OSError):
                    # The name comes first, because the status of a file on a hung mount blocks.
                    if not os.readlink(link.path).endswith(" (deleted)"):
                        continue
                    info = link.stat()
                    if info.st_dev in devices and not info.st_nlink:
                        yield link.path, link.stat(follow_symlinks=False), info
