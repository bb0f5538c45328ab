"""Finds the files that tasks have deleted but still hold, which no walk of a directory shows."""

import os
import stat
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import accumulate
from pathlib import Path
from typing import Final, NamedTuple

from trimast.agent.disk.failed_writes import estimate_end_of_write
from trimast.agent.disk.hidden_files import HiddenFiles
from trimast.agent.disk.open_files import OpenFile, OpenFileScan, remember
from trimast.agent.runtime.isolation import cgroup_name
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.footprints import NO_FOOTPRINT, Footprint, Grid, Sampler
from trimast.model.ids import LaunchId
from trimast.model.units import STAT_BLOCK_BYTES

SEARCH_CPU_S_MAX: Final = 2.0
"""The CPU time budget that all tasks of one search share."""
TASK_CPU_S_MIN: Final = 0.05
"""The time that a task gets even if others have used all of `SEARCH_CPU_S_MAX`."""


class DeletedFiles(NamedTuple):
    """The deleted files of a task.

    Attributes:
        hidden: How it may hold further files, if at all.
    """

    size: Size = Size()
    footprint: Footprint = NO_FOOTPRINT
    hidden: HiddenFiles | None = None


def measure_deleted_files(
    main_pids: Mapping[LaunchId, int], device: int, grid: Grid
) -> dict[LaunchId, DeletedFiles]:
    """Measure the deleted files on a device that each task has open or mapped.

    This blocks. A file that several of these tasks hold counts for one of them.
    """
    seen: set[int] = set()
    return {launch: _measure(scan, grid, seen) for launch, scan in _plan_scans(main_pids, device)}


def find_deleted_file_writers(
    main_pids: Mapping[LaunchId, int], device: int, since_s: Mapping[LaunchId, float]
) -> set[LaunchId]:
    """Return the tasks that may have written to a deleted file on a device. This blocks.

    Args:
        since_s: For each task, the time of the wall clock before which writes do not count.
    """
    scans = _plan_scans(main_pids, device)
    return {launch for launch, scan in scans if _may_have_written(scan, since_s[launch])}


def _measure(scan: OpenFileScan, grid: Grid, seen: set[int]) -> DeletedFiles:
    total = Size()
    sampler = Sampler(grid)

    def add(file: OpenFile) -> None:
        nonlocal total
        if file.info.st_ino in seen:
            return
        remember(seen, file.info.st_ino)
        size = Size(file.info.st_blocks * STAT_BLOCK_BYTES, 1)
        total = total.plus(size)
        sampler.add_file(file.info, size, partial(_reopen, file.path, file.info))

    scan.visit_deleted(add)
    footprint = sampler.build() if any(total) else NO_FOOTPRINT
    return DeletedFiles(total, footprint, hidden=min(scan.hidden, default=None))


def _may_have_written(scan: OpenFileScan, since_s: float) -> bool:
    has_written = False

    def check(file: OpenFile) -> None:
        nonlocal has_written
        # The mode of a link in /proc is the access mode of its descriptor.
        if file.link.st_mode & stat.S_IWUSR or estimate_end_of_write(file.info) >= since_s:
            has_written = True

    scan.visit_deleted(check)
    return has_written or HiddenFiles.TOO_MANY in scan.hidden


def _plan_scans(
    main_pids: Mapping[LaunchId, int], device: int
) -> Iterator[tuple[LaunchId, OpenFileScan]]:
    """Yield a scan for each task, to be run at once. Small tasks go first, while there is time."""
    processes: dict[LaunchId, list[int]] = {}
    for pid, launch in _find_processes(main_pids).items():
        processes.setdefault(launch, []).append(pid)
    end_s = time.thread_time() + SEARCH_CPU_S_MAX
    for launch in sorted(processes, key=lambda launch: len(processes[launch])):
        deadline_s = max(end_s, time.thread_time() + TASK_CPU_S_MIN)
        yield launch, OpenFileScan(main_pids[launch], processes[launch], device, deadline_s)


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
    # The name alone could also be that of a task of another cluster on this machine.
    by_cgroup = {
        path: launch
        for launch, pid in main_pids.items()
        for path in _list_cgroups(pid)
        if os.path.basename(path) == os.fsencode(cgroup_name(launch))
    }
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
                for path in by_cgroup.keys() & _list_cgroups(pid):
                    launches[pid] = by_cgroup[path]
    pending = list(launches)
    while pending:
        parent = pending.pop()
        for child in children.pop(parent, ()):
            launches.setdefault(child, launches[parent])
            pending.append(child)
    return launches


def _list_cgroups(pid: int) -> Iterator[bytes]:
    """Yield the hierarchy and path of each cgroup of a process, and of their ancestors."""
    with suppress(OSError):  # The process has exited.
        for line in Path(f"/proc/{pid}/cgroup").read_bytes().splitlines():
            yield from accumulate(line.split(b"/"), lambda parent, name: parent + b"/" + name)
