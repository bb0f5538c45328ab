"""Counts the blocks that a file system allocates, and the preallocations that exhaust it.

On ext4 and XFS, `fallocate` can take the whole disk and return it between two readings of the free
space. The totals show that afterwards. XFS publishes its allocations, and ext4 has tracepoints.

Source: fs/xfs/xfs_stats.c and include/trace/events/ext4.h of Linux, and perf_event_open(2).
"""

import errno
import fcntl
import mmap
import os
import re
import struct
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Final, NamedTuple

from trimast.agent.launcher.bpf import (
    ATOMIC_ADD,
    LOAD_WORD,
    SET,
    SKIP_IF_WORD_IS_NOT,
    assemble,
    assemble_address,
    assemble_return,
    load_program,
)
from trimast.process.system_calls import bpf, mount_detached, perf_event_open

_XFS_MODULUS: Final = 2**32
_STAT_BLOCK_BYTES: Final = 512
_TEXT_BYTES_MAX: Final = 4096


class BlockTotals(NamedTuple):
    """The totals of a disk since an arbitrary moment.

    Attributes:
        allocated: The number of blocks.
        exhaustions: The number of preallocations that took all that was left, and then failed.
    """

    allocated: int
    exhaustions: int

    def since(self, earlier: "BlockTotals") -> "BlockTotals":
        """Return the difference, also if the number of blocks has wrapped around."""
        allocated = (self.allocated - earlier.allocated) % _XFS_MODULUS
        return BlockTotals(allocated, self.exhaustions - earlier.exhaustions)


ReadTotals = Callable[[], BlockTotals]


def read_zeros() -> BlockTotals:
    """Return the totals of a disk without counters."""
    return BlockTotals(0, 0)


def open_counters(directory: str, stack: ExitStack) -> ReadTotals:
    """Return a reader for the disk of a directory.

    Args:
        stack: Ends the counting when it is closed.

    Raises:
        OSError: The file system has no counters, or needs CAP_SYS_ADMIN for them, like ext4.
    """
    if xfs := find_in_sysfs(directory, "xfs"):
        stats = os.open(f"{xfs}/stats/stats", os.O_RDONLY)
        stack.callback(os.close, stats)
        return partial(_read_xfs_totals, stats)
    if find_in_sysfs(directory, "ext4"):
        return _open_ext4_counters(directory, stack)
    raise OSError(errno.ENOTSUP, "the file system is neither ext4 nor XFS")


def find_in_sysfs(directory: str, file_system: str) -> str | None:
    """Return the path that describes the disk of a directory, if that has this file system."""
    device = os.stat(directory).st_dev
    link = f"/sys/dev/block/{os.major(device)}:{os.minor(device)}"
    path = f"/sys/fs/{file_system}/{os.path.basename(os.path.realpath(link))}"
    return path if os.path.isdir(path) else None


def _read_xfs_totals(stats: int) -> BlockTotals:
    _title, _extents, blocks, _rest = os.pread(stats, _TEXT_BYTES_MAX, 0).split(maxsplit=3)
    return BlockTotals(int(blocks), exhaustions=0)  # XFS refuses a piece that does not fit.


# For ext4, the kernel runs a program at each tracepoint, which adds to a number in shared memory.
# The constants are from linux/bpf.h, linux/perf_event.h and linux/kdev_t.h.

_SUM: Final = struct.Struct("Q")
_MAP_CREATE: Final = 0
_MAP_TYPE_ARRAY: Final = 2
_MAP_KEY_BYTES: Final = 4
_MAP_MMAPABLE: Final = 1024
_PROG_TYPE_TRACEPOINT: Final = 5
_EVENT_ATTRIBUTES: Final = struct.Struct("=IIQ48x")
"""The type, size and config in the first version of `struct perf_event_attr`."""
_EVENT_TYPE_TRACEPOINT: Final = 2
_IOC_SET_BPF: Final = 0x40042408
_MINOR_BITS: Final = 20

# Registers.
_EVENT, _FIELD, _ADDRESS = range(1, 4)


def _open_ext4_counters(directory: str, stack: ExitStack) -> ReadTotals:
    info = os.stat(directory)
    # With `bigalloc`, ext4 allocates clusters of several blocks. A small directory occupies one.
    blocks_per_cluster = max(1, info.st_blocks * _STAT_BLOCK_BYTES // info.st_size)
    on_disk = {"dev": os.major(info.st_dev) << _MINOR_BITS | os.minor(info.st_dev)}
    out_of_space = on_disk | {"ret": -errno.ENOSPC}
    allocations = _sum_events("ext4_allocate_blocks", on_disk, "len", stack)
    failures = _sum_events("ext4_fallocate_exit", out_of_space, None, stack)

    def read_totals() -> BlockTotals:
        [clusters] = _SUM.unpack(allocations)
        [exhaustions] = _SUM.unpack(failures)
        return BlockTotals(clusters * blocks_per_cluster, exhaustions)

    return read_totals


def _sum_events(
    tracepoint: str, conditions: dict[str, int], field: str | None, stack: ExitStack
) -> mmap.mmap:
    """Return memory that holds a sum over the later events of a tracepoint of ext4.

    Args:
        conditions: The values that the fields of an event must have.
        field: The field to add, or None to count the events.
    """
    layout = _read_tracefs(f"events/ext4/{tracepoint}/format")
    tracepoint_id = int(_read_tracefs(f"events/ext4/{tracepoint}/id"))
    shape = struct.pack("=5I", _MAP_TYPE_ARRAY, _MAP_KEY_BYTES, _SUM.size, 1, _MAP_MMAPABLE)
    array = bpf(_MAP_CREATE, shape)
    stack.callback(os.close, array)
    program = load_program(_PROG_TYPE_TRACEPOINT, _assemble_sum(layout, conditions, field, array))
    stack.callback(os.close, program)
    # The program runs for the events of all processes, whichever one the perf event follows.
    size = _EVENT_ATTRIBUTES.size
    event = perf_event_open(_EVENT_ATTRIBUTES.pack(_EVENT_TYPE_TRACEPOINT, size, tracepoint_id))
    stack.callback(os.close, event)
    fcntl.ioctl(event, _IOC_SET_BPF, program)
    return stack.enter_context(mmap.mmap(array, _SUM.size, prot=mmap.PROT_READ))


def _assemble_sum(
    layout: str, conditions: dict[str, int], field: str | None, array: int
) -> list[bytes]:
    code = [
        assemble(SET, _FIELD, value=1) if field is None else _assemble_load(layout, field),
        *assemble_address(_ADDRESS, array),
        assemble(ATOMIC_ADD, _ADDRESS, source=_FIELD),
    ]
    for name, value in conditions.items():
        skip = assemble(SKIP_IF_WORD_IS_NOT, _FIELD, value=value, offset=len(code))
        code = [_assemble_load(layout, name), skip, *code]
    return [*code, *assemble_return(1)]  # A result of 0 would hide the event from other tracers.


def _assemble_load(layout: str, field: str) -> bytes:
    """Return the instruction that loads a field, whose place differs between kernels."""
    place = re.search(rf" {field};\toffset:(\d+);\tsize:4;", layout)
    if place is None:
        raise OSError(errno.ENOTSUP, f"a tracepoint of ext4 lacks the field {field!r}")
    return assemble(LOAD_WORD, _FIELD, source=_EVENT, offset=int(place[1]))


def _read_tracefs(path: str) -> str:
    root = mount_detached("tracefs")  # Not every machine has it mounted.
    try:
        with open(os.open(path, os.O_RDONLY, dir_fd=root), encoding="utf-8") as file:
            return file.read()
    finally:
        os.close(root)
