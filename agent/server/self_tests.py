"""The components that the stall monitor tests, and how it tells a busy one from a hung one."""

import errno
import mmap
import os
import resource
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from trimast.agent.runtime.launcher_containerizer import LauncherContainerizer
from trimast.agent.server.journal import JournalWriter
from trimast.agent.server.stall_monitor import Component
from trimast.agent.server.work_dir import WorkDir
from trimast.process.durable_files import DISK_FULL_ERRNOS
from trimast.process.fair_threads import FairThreads

BUSY_DISK_BYTES_MIN: Final = 1024 * 1024
"""A disk that writes this much in a second is busy, not hung."""
PODMAN_TIMEOUT_S: Final = 30
PODMAN_INTERVAL_S: Final = 15
"""Each self-test of podman starts a process."""
FREE_DESCRIPTORS_MIN: Final = 8
"""The launcher needs a few descriptors at once to start a task."""
_SECTOR_BYTES: Final = 512
_WRITTEN_SECTORS_COLUMN: Final = 6


def list_components(
    work_dir: WorkDir,
    journal: JournalWriter,
    containerizer: LauncherContainerizer,
    is_disk_full: Callable[[], bool],
) -> list[Component]:
    """Return the components that a launch passes through, in that order. Raises OSError."""
    preparers = containerizer.preparer_pool
    is_journal_disk_busy = watch_disk(work_dir.journal)
    is_sandbox_disk_busy = watch_disk(work_dir.sandboxes)
    is_launcher_disk_busy = watch_disk(work_dir.path)
    has_prepared_tasks = _watch_counter(lambda: preparers.prepared_count, step_min=1)
    proc_reader = FairThreads("self-test")

    async def test_journal() -> None:
        await journal.run_after_current_work(
            partial(write_test_file, work_dir.journal.parent, sync=True)
        )

    async def test_sandboxes() -> None:
        await preparers.run_after_current_work(
            partial(write_test_file, work_dir.sandboxes, sync=False)
        )

    async def test_launcher_descriptors() -> None:
        await proc_reader.run(check_free_descriptors, containerizer.link.pid)

    return [
        Component("it cannot write to its work directory", test_journal, is_journal_disk_busy),
        Component(
            "it cannot create sandboxes",
            test_sandboxes,
            is_busy=lambda: is_sandbox_disk_busy() or has_prepared_tasks(),
        ),
        Component(
            "its launcher does not respond",
            containerizer.link.ping,
            # The launcher has a journal of its own.
            is_busy=lambda: is_launcher_disk_busy() or is_disk_full(),
        ),
        Component(
            "its launcher cannot start tasks", test_launcher_descriptors, is_busy=lambda: False
        ),
        Component(
            "podman does not respond",
            containerizer.podman.ping,
            is_busy=containerizer.podman.is_changing_storage,
            timeout_s=PODMAN_TIMEOUT_S,
            interval_s=PODMAN_INTERVAL_S,
        ),
    ]


def write_test_file(directory: Path, *, sync: bool) -> None:
    """Write a file that leaves no trace. This blocks, and raises OSError."""
    try:
        with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
            file.write(b"\0")
            if sync:
                os.fdatasync(file)
    except OSError as error:
        # Any task can fill the disk, which `disk_space.py` handles without moving work. If an
        # operator has deleted all sandboxes, the next launch creates their directory again.
        if error.errno not in {*DISK_FULL_ERRNOS, errno.ENOENT}:
            raise


def check_free_descriptors(pid: int) -> None:
    """Raise OSError if a process can hardly open another file. This blocks."""
    try:
        open_count = len(os.listdir(f"/proc/{pid}/fd"))
        soft_limit, _ = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    except OSError:
        return  # Other self-tests find a missing launcher, and an agent without descriptors.
    if soft_limit - open_count < FREE_DESCRIPTORS_MIN:
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))


def watch_disk(path: Path) -> Callable[[], bool]:
    """Return a function that says whether the disk of `path` was busy since its previous call.

    A task that writes gigabytes can delay the fsync of every other process for a long time.
    """
    read_counter = partial(_read_written_bytes, path.stat().st_dev)
    return _watch_counter(read_counter, step_min=BUSY_DISK_BYTES_MIN)


def _watch_counter(read_counter: Callable[[], int], *, step_min: int) -> Callable[[], bool]:
    previous = read_counter()

    def has_advanced() -> bool:
        nonlocal previous
        current = read_counter()
        step = current - previous
        previous = current
        return step >= step_min

    return has_advanced


def _read_written_bytes(device: int) -> int:
    """Return the bytes that a device has written since boot, or 0 if that is unknown."""
    statistics = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    try:
        if statistics.exists():
            return int(statistics.read_bytes().split()[_WRITTEN_SECTORS_COLUMN]) * _SECTOR_BYTES
        # NFS, Btrfs and overlays name no block device, so the whole machine has to stand in.
        counters = dict(line.split() for line in Path("/proc/vmstat").read_bytes().splitlines())
        return int(counters.get(b"nr_written", 0)) * mmap.PAGESIZE
    except OSError:
        return 0
