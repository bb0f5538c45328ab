"""Counts the blocks that a file system allocates and frees.

On ext4 and XFS, `fallocate` can take the whole disk and return it between two readings of the free
space. The totals show that afterwards. XFS publishes them, and ext4 has tracepoints for them.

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
    LOAD_DOUBLE_WORD,
    LOAD_WORD,
    SKIP_IF_NOT,
    assemble,
    assemble_address,
    assemble_return,
    load_program,
)
from trimast.process.system_calls import bpf, mount_detached, perf_event_open

_XFS_MODULUS: Final = 2**32
_TEXT_BYTES_MAX: Final = 4096


class BlockTotals(NamedTuple):
    """The numbers of blocks since an arbitrary moment."""

    allocated: int
    freed: int

    def since(self, earlier: "BlockTotals") -> "BlockTotals":
        """Return the difference, also if a total has wrapped around."""
        allocated = (self.allocated - earlier.allocated) % _XFS_MODULUS
        freed = (self.freed - earlier.freed) % _XFS_MODULUS
        return BlockTotals(allocated, freed)


ReadTotals = Callable[[], BlockTotals]


def read_zeros() -> BlockTotals:
    """Return the totals of a disk without counters."""
    return BlockTotals(0, 0)


def open_counters(directory: str, stack: ExitStack) -> ReadTotals:
    """Return a reader for the disk of a directory. It is `read_zeros` on other file systems.

    Args:
        stack: Ends the counting when it is closed.

    Raises:
        OSError: The kernel refuses to count, as for a process without CAP_SYS_ADMIN on ext4.
    """
    device = os.stat(directory).st_dev
    link = f"/sys/dev/block/{os.major(device)}:{os.minor(device)}"
    name = os.path.basename(os.path.realpath(link))
    if os.path.isdir(f"/sys/fs/xfs/{name}"):
        stats = os.open(f"/sys/fs/xfs/{name}/stats/stats", os.O_RDONLY)
        stack.callback(os.close, stats)
        return partial(_read_xfs_totals, stats)
    if os.path.isdir(f"/sys/fs/ext4/{name}"):
        allocated = _sum_ext4_field("ext4_allocate_blocks", "len", device, stack)
        freed = _sum_ext4_field("ext4_free_blocks", "count", device, stack)
        return lambda: BlockTotals(*_SUM.unpack(allocated), *_SUM.unpack(freed))
    return read_zeros


def _read_xfs_totals(stats: int) -> BlockTotals:
    line, _, _ = os.pread(stats, _TEXT_BYTES_MAX, 0).partition(b"\n")
    _title, _allocations, allocated, _frees, freed = line.split()
    return BlockTotals(int(allocated), int(freed))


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


def _sum_ext4_field(tracepoint: str, field: str, device: int, stack: ExitStack) -> mmap.mmap:
    """Return memory that holds the sum of a field over all later events of one device."""
    layout = _read_tracefs(f"events/ext4/{tracepoint}/format")
    tracepoint_id = int(_read_tracefs(f"events/ext4/{tracepoint}/id"))
    shape = struct.pack("=5I", _MAP_TYPE_ARRAY, _MAP_KEY_BYTES, _SUM.size, 1, _MAP_MMAPABLE)
    array = bpf(_MAP_CREATE, shape)
    stack.callback(os.close, array)
    program = load_program(_PROG_TYPE_TRACEPOINT, _assemble_sum(layout, field, device, array))
    stack.callback(os.close, program)
    # The program runs for the events of all processes, whichever one the perf event follows.
    size = _EVENT_ATTRIBUTES.size
    event = perf_event_open(_EVENT_ATTRIBUTES.pack(_EVENT_TYPE_TRACEPOINT, size, tracepoint_id))
    stack.callback(os.close, event)
    fcntl.ioctl(event, _IOC_SET_BPF, program)
    return stack.enter_context(mmap.mmap(array, _SUM.size, prot=mmap.PROT_READ))


def _assemble_sum(layout: str, field: str, device: int, array: int) -> list[bytes]:
    kernel_device = os.major(device) << _MINOR_BITS | os.minor(device)
    addition = [
        _assemble_load(layout, field),
        *assemble_address(_ADDRESS, array),
        assemble(ATOMIC_ADD, _ADDRESS, source=_FIELD),
    ]
    return [
        _assemble_load(layout, "dev"),
        assemble(SKIP_IF_NOT, _FIELD, value=kernel_device, offset=len(addition)),
        *addition,
        *assemble_return(1),  # A result of 0 would hide the event from other tracers.
    ]


def _assemble_load(layout: str, field: str) -> bytes:
    """Return the instruction that loads a field, whose place differs between kernels."""
    place = re.search(rf" {field};\toffset:(\d+);\tsize:([48]);", layout)
    if place is None:
        raise OSError(errno.ENOTSUP, f"a tracepoint of ext4 lacks the field {field!r}")
    operation = LOAD_WORD if place[2] == "4" else LOAD_DOUBLE_WORD
    return assemble(operation, _FIELD, source=_EVENT, offset=int(place[1]))


def _read_tracefs(path: str) -> str:
    root = mount_detached("tracefs")  # Not every machine has it mounted.
    try:
        with open(os.open(path, os.O_RDONLY, dir_fd=root), encoding="utf-8") as file:
            return file.read()
    finally:
        os.close(root)
