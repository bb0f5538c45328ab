"""Cgroup v2: each task has one directory, and an eBPF filter restricts its devices."""

import contextlib
import os
import struct
from collections.abc import Iterable
from typing import Final

from trimast.agent.launcher.bpf import (
    AND,
    LOAD_WORD,
    SKIP_IF_NOT,
    assemble,
    assemble_return,
    load_program,
)
from trimast.agent.launcher.cgroups.files import (
    directories_below,
    directories_in,
    kill_listed,
    make_directories,
    make_directory,
    open_directory,
    read,
    read_counters,
    read_numbers,
    remove_directory,
    write,
)
from trimast.agent.launcher.cgroups.interface import (
    CGROUP_2,
    LAUNCHER,
    PERIOD_US,
    Bounds,
    Device,
    Memory,
    Usage,
)
from trimast.process.system_calls import bpf

NEEDED: Final = ("memory", "cpu", "pids")
SWAP: Final = "memory.swap.max"
LOW: Final = "memory.low"
WEIGHT_MAX: Final = 10_000


def weight_of(shares: int) -> int:
    """Convert v1 CPU shares (2 to 262144) to a v2 weight (1 to 10000), as runc does."""
    return min(WEIGHT_MAX, 1 + (max(shares, 2) - 2) * 9_999 // 262_142)


class V2Groups:
    """The implementation of `Groups` for cgroup v2.

    Args:
        root: The path of the cgroups below the mount, like "trimast/0123abcd".

    Raises:
        OSError: Cgroups cannot be created there.
    """

    def __init__(self, mount: str, root: str) -> None:
        self.kind = CGROUP_2
        self.reason = ""
        self._mount = mount
        self._path = os.path.join(mount, root)
        make_directories(self._path)
        top = open_directory(mount)
        try:
            available = read(top, "cgroup.controllers").decode("ascii").split()
            self._controllers = frozenset(available) & frozenset(NEEDED)
            self._enable_controllers(top, os.path.relpath(self._path, mount))
        finally:
            os.close(top)
        self._root = open_directory(self._path)
        # Not every kernel counts swap.
        self._counts_swap = os.path.exists(os.path.join(self._path, SWAP))
        self._has_shared_parent = "/" in root
        self._protected_bytes = _read_protections(self._root, ".")
        self._protect_parents()

    def _set_protection(self, name: str, size_bytes: int) -> None:
        """Record the `memory.low` of a task, and give its parents the new sum."""
        before_bytes = self._protected_bytes.pop(name, 0)
        if size_bytes:
            self._protected_bytes[name] = size_bytes
        if size_bytes != before_bytes:
            self._protect_parents()

    def _protect_parents(self) -> None:
        """Let both parents protect as much memory as their children, whose protection they cap.

        They get no more, since with the mount option `memory_recursiveprot` the surplus would also
        protect what tasks use beyond their requests. Source: cgroup-v2.rst of Linux, "memory.low".
        """
        # The protection is best effort, and an operator may own the parents.
        with contextlib.suppress(OSError):
            write(self._root, LOW, b"%d" % sum(self._protected_bytes.values()))
            if self._has_shared_parent:
                launchers = _read_protections(self._root, "..")
                write(self._root, f"../{LOW}", b"%d" % sum(launchers.values()))

    def _enable_controllers(self, top: int, root: str) -> None:
        """Enable the controllers in every cgroup from the mount down to `root`."""
        wanted = " ".join(f"+{name}" for name in sorted(self._controllers)).encode("ascii")
        if not wanted:
            return
        cgroup = "."
        for part in ("", *root.split("/")):
            if part:
                cgroup = os.path.join(cgroup, part)
            write(top, f"{cgroup}/cgroup.subtree_control", wanted)

    def make(self, name: str, bounds: Bounds) -> None:
        make_directory(self._root, name)
        try:
            self._bound_cpu(name, bounds)
            for file, data in self._files_of(bounds):
                write(self._root, f"{name}/{file}", data)
            if bounds.closed_devices:
                self._close_devices(name, bounds)
        except OSError:
            self.remove(name)
            raise
        self._set_protection(name, bounds.mem_soft_bytes or 0)

    def _close_devices(self, name: str, bounds: Bounds) -> None:
        directory = open_directory(os.path.join(self._path, name))
        try:
            close_devices(directory, bounds.closed_devices)
        finally:
            os.close(directory)

    def _bound_cpu(self, name: str, bounds: Bounds) -> None:
        if "cpu" not in self._controllers:
            return
        write(self._root, f"{name}/cpu.weight", b"%d" % weight_of(bounds.cpu_shares))
        if bounds.cpu_quota_us is not None:
            write(self._root, f"{name}/cpu.max", b"%d %d" % (bounds.cpu_quota_us, PERIOD_US))

    def _files_of(self, bounds: Bounds) -> list[tuple[str, bytes]]:
        files: list[tuple[str, bytes]] = []
        if "memory" in self._controllers:
            if bounds.mem_bytes is not None:
                files.append(("memory.max", b"%d" % bounds.mem_bytes))
                if self._counts_swap:
                    # Otherwise the task would swap, which slows down the whole machine.
                    files.append((SWAP, b"0"))
            if bounds.mem_soft_bytes is not None:
                files.append((LOW, b"%d" % bounds.mem_soft_bytes))
            if not bounds.survives_oom:
                # Kill all processes of the task together, since a partial task is useless.
                files.append(("memory.oom.group", b"1"))
        if "pids" in self._controllers and bounds.pids_max is not None:
            files.append(("pids.max", b"%d" % bounds.pids_max))
        return files

    def resize(self, name: str, bounds: Bounds) -> bool:
        if "cpu" in self._controllers:
            write(self._root, f"{name}/cpu.weight", b"%d" % weight_of(bounds.cpu_shares))
            quota = _or_max(bounds.cpu_quota_us)
            write(self._root, f"{name}/cpu.max", b"%s %d" % (quota, PERIOD_US))
        if "pids" in self._controllers:
            write(self._root, f"{name}/pids.max", _or_max(bounds.pids_max))
        return "memory" not in self._controllers or self._resize_memory(name, bounds)

    def _resize_memory(self, name: str, bounds: Bounds) -> bool:
        write(self._root, f"{name}/{LOW}", b"%d" % (bounds.mem_soft_bytes or 0))
        self._set_protection(name, bounds.mem_soft_bytes or 0)
        if bounds.mem_bytes is not None:
            # A lower `memory.max` could kill processes. With `memory.high` the kernel only reclaims
            # what it can, and slows down processes that allocate more.
            write(self._root, f"{name}/memory.high", _or_max(bounds.mem_bytes))
            if int(read(self._root, f"{name}/memory.current")) > bounds.mem_bytes:
                return False
        write(self._root, f"{name}/memory.max", _or_max(bounds.mem_bytes))
        if self._counts_swap:
            swap_max = b"max" if bounds.mem_bytes is None else b"0"
            write(self._root, f"{name}/{SWAP}", swap_max)
        write(self._root, f"{name}/memory.high", b"max")
        return True

    def exists(self, name: str) -> bool:
        return bool(directories_below(self._root, name))

    def list_entries(self, name: str) -> list[str]:
        return [f"{self._path}/{name}/cgroup.procs"]

    def members(self, name: str) -> list[int]:
        return read_numbers(self._root, f"{name}/cgroup.procs")

    def kill_all(self, name: str) -> bool:
        if self._is_empty(name):
            return True
        try:
            write(self._root, f"{name}/cgroup.kill", b"1")
        except FileNotFoundError:  # Before Linux 5.14. Frozen processes do not fork.
            with contextlib.suppress(FileNotFoundError):
                write(self._root, f"{name}/cgroup.freeze", b"1")
            kill_listed(lambda: self.members(name))
        return self._is_empty(name)

    def _is_empty(self, name: str) -> bool:
        """Return whether a cgroup and all cgroups that the task created below it are empty."""
        return not read_counters(self._root, f"{name}/cgroup.events").get("populated", 0)

    def freeze(self, name: str, frozen: bool) -> None:
        flag = b"1" if frozen else b"0"
        write(self._root, f"{name}/cgroup.freeze", flag)

    def is_frozen(self, name: str) -> bool:
        return read_numbers(self._root, f"{name}/cgroup.freeze") == [1]

    def memory(self, name: str) -> Memory:
        if "memory" not in self._controllers:
            return Memory(None, 0, 0)
        limit = read(self._root, f"{name}/memory.max").strip()
        usage = int(read(self._root, f"{name}/memory.current"))
        try:
            peak = int(read(self._root, f"{name}/memory.peak"))
        except FileNotFoundError:  # Before Linux 5.19.
            events = read_counters(self._root, f"{name}/memory.events")
            if events.get("oom") and limit != b"max":
                peak = int(limit)
            else:
                peak = usage
        limit_bytes = None if limit == b"max" else int(limit)
        return Memory(limit_bytes, usage, peak)

    def count_oom_kills(self, name: str, *, with_children: bool) -> int:
        return read_counters(self._root, f"{name}/memory.events").get("oom_kill", 0)

    def usage(self, name: str) -> Usage:
        memory = self.memory(name)
        spent = read_counters(self._root, f"{name}/cpu.stat")
        held = read_counters(self._root, f"{name}/memory.stat")
        pids = read_numbers(self._root, f"{name}/pids.current") or [len(self.members(name))]
        return Usage(
            cpu_user_s=spent.get("user_usec", 0) / 1e6,
            cpu_system_s=spent.get("system_usec", 0) / 1e6,
            throttled_s=spent.get("throttled_usec", 0) / 1e6,
            rss_bytes=held.get("anon", 0),
            mem_limit_bytes=memory.limit,
            mem_bytes=memory.usage,
            mem_peak_bytes=memory.peak,
            pids=pids[0],
        )

    def open_peak(self, name: str) -> int:
        # The file exists since Linux 5.19, and is writable since 6.12.
        for mode in (os.O_RDWR, os.O_RDONLY):
            with contextlib.suppress(FileNotFoundError, PermissionError):
                return os.open(f"{name}/memory.peak", mode | os.O_CLOEXEC, dir_fd=self._root)
        return -1

    def cpu_us(self, name: str, *, has_container: bool = False) -> int | None:
        return read_counters(self._root, f"{name}/cpu.stat").get("usage_usec")

    def remove(self, name: str) -> bool:
        is_removed = self._remove_tree(name)
        if is_removed:
            self._set_protection(name, 0)
        return is_removed

    def _remove_tree(self, name: str) -> bool:
        if remove_directory(self._root, name):
            return True
        if not self._is_empty(name):
            return False
        # A task may have created cgroups below its own.
        for cgroup in directories_below(self._root, name):
            remove_directory(self._root, cgroup)
        return remove_directory(self._root, name)

    def names(self) -> list[str]:
        return [name for name in directories_in(self._root) if name != LAUNCHER]

    def enter_own(self) -> None:
        make_directory(self._root, LAUNCHER)
        write(self._root, f"{LAUNCHER}/cgroup.procs", b"%d" % os.getpid())

    def close(self) -> None:
        """Leave our own cgroup, then remove it and its parents as far as they are empty."""
        top = open_directory(self._mount)
        try:
            write(top, "cgroup.procs", b"%d" % os.getpid())
            for cgroup in (os.path.join(self._path, LAUNCHER), self._path):
                if not remove_directory(top, cgroup):
                    return
            remove_directory(top, os.path.dirname(self._path))
        finally:
            os.close(top)


def _read_protections(root: int, path: str) -> dict[str, int]:
    """Return the `memory.low` of each child of the cgroup at a path relative to `root`."""
    protections: dict[str, int] = {}
    parent = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC, dir_fd=root)
    try:
        for name in directories_in(parent):
            with contextlib.suppress(ValueError):  # Another process has set it to "max".
                protections[name] = sum(read_numbers(parent, f"{name}/{LOW}"))
    finally:
        os.close(parent)
    return protections


def _or_max(bound: int | None) -> bytes:
    if bound is None:
        return b"max"
    return b"%d" % bound


# The device filter. Cgroup v2 has no control file for devices. Instead, the kernel runs a BPF
# program whenever a process of the cgroup opens a device. The program stays attached until the
# cgroup is removed, so it outlives the launcher.
#
# Source: Documentation/admin-guide/cgroup-v2.rst of Linux, "Device controller", and bpf(2).

# From linux/bpf.h.
_PROG_ATTACH: Final = 8
_PROG_TYPE_CGROUP_DEVICE: Final = 15
_CGROUP_DEVICE: Final = 6
_ALLOW_MULTI: Final = 2
"""The programs of parent and child cgroups also run, and each of them can deny access."""
_DEV_CHAR: Final = 2

# Registers.
_REQUEST, _KIND, _MAJOR, _MINOR = range(1, 5)


def close_devices(cgroup: int, devices: Iterable[Device]) -> None:
    """Deny access to devices, given the open directory of a cgroup. Raises OSError."""
    program = load_program(_PROG_TYPE_CGROUP_DEVICE, _program(devices))
    try:
        bpf(_PROG_ATTACH, struct.pack("=IIII", cgroup, program, _CGROUP_DEVICE, _ALLOW_MULTI))
    finally:
        os.close(program)


def _program(devices: Iterable[Device]) -> list[bytes]:
    """Return a program that takes a `struct bpf_cgroup_dev_ctx` and returns 0 to deny access."""
    code = [
        assemble(LOAD_WORD, _KIND, source=_REQUEST, offset=0),
        assemble(AND, _KIND, value=0xFFFF),  # The upper half says how it is opened.
        assemble(LOAD_WORD, _MAJOR, source=_REQUEST, offset=4),
        assemble(LOAD_WORD, _MINOR, source=_REQUEST, offset=8),
    ]
    for major, minor in devices:
        code += [
            assemble(SKIP_IF_NOT, _KIND, value=_DEV_CHAR, offset=4),
            assemble(SKIP_IF_NOT, _MAJOR, value=major, offset=3),
            assemble(SKIP_IF_NOT, _MINOR, value=minor, offset=2),
            *assemble_return(0),
        ]
    return [*code, *assemble_return(1)]
