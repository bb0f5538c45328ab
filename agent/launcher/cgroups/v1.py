"""Cgroup v1, in which each task has a directory in each of several hierarchies.

Every hierarchy slows down task starts, so a task enters the freezer only when it is paused, which
is rare. Killing does not need the freezer, because a task cannot fork once `pids.max` is 0. Only
tasks with denied devices enter the `devices` hierarchy. The launcher and all other tasks stay in
the agent's `devices` cgroup, under the rules that the operator set there.
"""

import contextlib
import errno
import os
import time
from collections.abc import Iterable
from typing import Final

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
    CGROUP_1,
    LAUNCHER,
    PERIOD_US,
    Bounds,
    Memory,
    Usage,
)
from trimast.agent.launcher.proc_stat import TICKS_PER_S
from trimast.agent.launcher.processes import cpu_ticks

NEEDED: Final = ("memory", "cpu", "pids")
UNLIMITED_BYTES: Final = 1 << 60
"""The kernel reports an unlimited cgroup with a number above this."""
WITH_SWAP: Final = "memory.memsw.limit_in_bytes"
"""The limit of memory and swap together. It can never be below that of memory alone."""
FREEZE_WAIT_S: Final = 0.5
_ALL_DEVICES: Final = b"a *:* rwm"


class V1Groups:
    """The implementation of `Groups` for cgroup v1.

    Args:
        mounts: The mount point of each controller. Several controllers may share one.
        root: The path of the cgroups below each mount, like "trimast/0123abcd".
        own_cgroup: The mount point of name=systemd, or "" if there is none; see `enter_own`.
        hierarchies: All cgroup mounts of the machine, including unused ones; see `close`.

    Raises:
        OSError: Cgroups cannot be created there.
    """

    def __init__(
        self,
        mounts: dict[str, str],
        root: str,
        *,
        own_cgroup: str = "",
        hierarchies: Iterable[str] = (),
    ) -> None:
        self.kind = CGROUP_1
        self.reason = ""
        self._paths: dict[str, str] = {}
        self._directories: dict[str, int] = {}
        self._by_path: dict[str, int] = {}
        self._own_cgroup = os.path.join(own_cgroup, root) if own_cgroup else ""
        for controller in (*NEEDED, "freezer"):
            if controller in mounts:
                self._open(controller, os.path.join(mounts[controller], root))
        self._own_places = list(self._by_path)
        if self._own_cgroup:
            self._own_places.append(self._own_cgroup)
        with contextlib.suppress(KeyError, OSError):  # All other limits work without it.
            if not _has_device_allowlist(mounts["devices"]):
                self._open("devices", os.path.join(mounts["devices"], root))
        self._unused = {os.path.join(mount, root) for mount in hierarchies}
        self._unused = self._unused.union(self._by_path).difference(self._own_places)
        # If cpuacct has a hierarchy of its own, it is not used: see `_cpu_times`.
        self._counts_cpu = mounts.get("cpuacct") == mounts["cpu"]
        self._cpuacct_path = ""
        if "cpuacct" in mounts:
            self._cpuacct_path = os.path.join(mounts["cpuacct"], root)
        # Not every kernel counts swap.
        self._counts_swap = os.path.exists(os.path.join(self._paths["memory"], WITH_SWAP))
        self._entered = [self._directories[controller] for controller in NEEDED]
        self._entered = list(dict.fromkeys(self._entered))
        self._optional_cgroups = {
            directory: set(directories_in(directory)) - {LAUNCHER}
            for directory in self._by_path.values()
            if directory not in self._entered
        }
        """The names of the cgroups in those hierarchies that few tasks enter."""

    def _open(self, controller: str, path: str) -> None:
        if path not in self._by_path:
            make_directories(path)
            self._by_path[path] = open_directory(path)
        self._paths[controller] = path
        self._directories[controller] = self._by_path[path]

    def make(self, name: str, bounds: Bounds) -> None:
        try:
            for directory in self._entered:
                make_directory(directory, name)
            self._bound_cpu(name, bounds)
            self._bound(name, bounds)
            if bounds.closed_devices:
                self._close_devices(name, bounds)
        except OSError:
            self.remove(name)
            raise

    def _close_devices(self, name: str, bounds: Bounds) -> None:
        if "devices" not in self._directories:
            reason = "the agent may use only certain devices, or cannot create cgroups for them"
            raise OSError(errno.ENOTSUP, reason)
        directory = self._make_in("devices", name)
        if read(directory, f"{name}/devices.list").strip() != _ALL_DEVICES:
            # The kernel would accept a deny rule but ignore it if the list has an entry like
            # `195:*`.
            raise OSError(errno.ENOTSUP, "a cgroup above has a list of allowed devices")
        for device in bounds.closed_devices:
            write(directory, f"{name}/devices.deny", b"c %d:%d rwm" % device)

    def _make_in(self, controller: str, name: str) -> int:
        """Create a cgroup in a hierarchy that few tasks enter, and return its descriptor."""
        directory = self._directories[controller]
        make_directory(directory, name)
        if directory in self._optional_cgroups:
            self._optional_cgroups[directory].add(name)
        return directory

    def _bound_cpu(self, name: str, bounds: Bounds) -> None:
        cpu = self._directories["cpu"]
        write(cpu, f"{name}/cpu.shares", b"%d" % bounds.cpu_shares)
        if bounds.cpu_quota_us is not None:
            write(cpu, f"{name}/cpu.cfs_period_us", b"%d" % PERIOD_US)
            write(cpu, f"{name}/cpu.cfs_quota_us", b"%d" % bounds.cpu_quota_us)

    def _bound(self, name: str, bounds: Bounds) -> None:
        memory = self._directories["memory"]
        if bounds.mem_bytes is not None:
            write(memory, f"{name}/memory.limit_in_bytes", b"%d" % bounds.mem_bytes)
            if self._counts_swap:
                # Otherwise the task would swap, which slows down the whole machine.
                write(memory, f"{name}/{WITH_SWAP}", b"%d" % bounds.mem_bytes)
        if bounds.mem_soft_bytes is not None and bounds.mem_soft_bytes != bounds.mem_bytes:
            write(memory, f"{name}/memory.soft_limit_in_bytes", b"%d" % bounds.mem_soft_bytes)
        if bounds.pids_max is not None:
            write(self._directories["pids"], f"{name}/pids.max", b"%d" % bounds.pids_max)

    def resize(self, name: str, bounds: Bounds) -> bool:
        cpu = self._directories["cpu"]
        memory = self._directories["memory"]
        write(cpu, f"{name}/cpu.shares", b"%d" % bounds.cpu_shares)
        write(cpu, f"{name}/cpu.cfs_period_us", b"%d" % PERIOD_US)
        write(cpu, f"{name}/cpu.cfs_quota_us", _or_unlimited(bounds.cpu_quota_us))
        pids_max = b"max" if bounds.pids_max is None else b"%d" % bounds.pids_max
        write(self._directories["pids"], f"{name}/pids.max", pids_max)
        files = ["memory.limit_in_bytes"]
        if self._counts_swap:
            files.append(WITH_SWAP)
        # The kernel refuses a memory limit above the limit of memory and swap together.
        if self._is_increase(name, bounds.mem_bytes):
            files.reverse()
        try:
            for file in files:
                write(memory, f"{name}/{file}", _or_unlimited(bounds.mem_bytes))
        except OSError as error:
            # The kernel reclaims what it can, and refuses a limit below what remains.
            if error.errno != errno.EBUSY:
                raise
            return False
        write(memory, f"{name}/memory.soft_limit_in_bytes", _or_unlimited(bounds.mem_soft_bytes))
        return True

    def _is_increase(self, name: str, mem_bytes: int | None) -> bool:
        limit = int(read(self._directories["memory"], f"{name}/memory.limit_in_bytes"))
        return mem_bytes is None or mem_bytes > limit

    def exists(self, name: str) -> bool:
        return bool(directories_below(self._directories["pids"], name))

    def list_entries(self, name: str) -> list[str]:
        paths = [self._paths[controller] for controller in NEEDED]
        if name in self._optional_cgroups.get(self._directories.get("devices", -1), ()):
            paths.append(self._paths["devices"])
        return [f"{path}/{name}/tasks" for path in dict.fromkeys(paths)]

    def members(self, name: str) -> list[int]:
        return read_numbers(self._directories["pids"], f"{name}/cgroup.procs")

    def kill_all(self, name: str) -> bool:
        pids = self._directories["pids"]
        # A task may have created cgroups below its own.
        ended = [self._kill_members(cgroup) for cgroup in directories_below(pids, name)]
        if not any(ended):
            return True
        if self.is_frozen(name):
            self._set_freezer(name, b"THAWED")
        return not any(self.members(cgroup) for cgroup in directories_below(pids, name))

    def _kill_members(self, cgroup: str) -> bool:
        """Kill the processes of one cgroup. Return False if it was already empty."""
        if not self.members(cgroup):
            return False
        try:
            # Without new processes, the list of those to kill is complete.
            write(self._directories["pids"], f"{cgroup}/pids.max", b"0")
        except FileNotFoundError:
            return False
        return not kill_listed(lambda: self.members(cgroup))

    def freeze(self, name: str, frozen: bool) -> None:
        if "freezer" not in self._directories:
            raise OSError(95, "the freezer of cgroup v1 is not mounted")
        if not frozen:
            if self.is_frozen(name):
                self._set_freezer(name, b"THAWED")
            return
        if self._directories["freezer"] not in self._entered:
            self._enter_freezer(name)
        self._set_freezer(name, b"FROZEN")

    def _enter_freezer(self, name: str) -> None:
        """Move all processes into the freezer, repeating to catch newly forked ones."""
        directory = self._make_in("freezer", name)
        deadline_s = time.monotonic() + FREEZE_WAIT_S
        while outside := set(self.members(name)) - set(
            read_numbers(directory, f"{name}/cgroup.procs")
        ):
            if time.monotonic() > deadline_s:
                raise OSError(11, "its processes fork too fast to be paused")
            for pid in outside:
                try:
                    write(directory, f"{name}/cgroup.procs", b"%d" % pid)
                except ProcessLookupError:
                    continue

    def _set_freezer(self, name: str, state: bytes) -> None:
        write(self._directories["freezer"], f"{name}/freezer.state", state)

    def is_frozen(self, name: str) -> bool:
        if "freezer" not in self._directories:
            return False
        try:
            state = read(self._directories["freezer"], f"{name}/freezer.state")
        except FileNotFoundError:
            return False
        return state.strip() != b"THAWED"

    def memory(self, name: str) -> Memory:
        directory = self._directories["memory"]
        cgroup = f"{name}/memory"
        limit = int(read(directory, f"{cgroup}.limit_in_bytes"))
        return Memory(
            limit=limit if limit < UNLIMITED_BYTES else None,
            usage=int(read(directory, f"{cgroup}.usage_in_bytes")),
            peak=int(read(directory, f"{cgroup}.max_usage_in_bytes")),
        )

    def count_oom_kills(self, name: str, *, with_children: bool) -> int:
        memory = self._directories["memory"]
        cgroups = directories_below(memory, name) if with_children else [name]
        kills = 0
        for cgroup in cgroups:
            counters = read_counters(memory, f"{cgroup}/memory.oom_control")
            kills += counters.get("oom_kill", 0)
        return kills

    def usage(self, name: str) -> Usage:
        memory = self.memory(name)
        user_ticks, system_ticks = self._cpu_times(name)
        waited = read_counters(self._directories["cpu"], f"{name}/cpu.stat")
        held = read_counters(self._directories["memory"], f"{name}/memory.stat")
        return Usage(
            cpu_user_s=user_ticks / TICKS_PER_S,
            cpu_system_s=system_ticks / TICKS_PER_S,
            throttled_s=waited.get("throttled_time", 0) / 1e9,
            rss_bytes=held.get("rss", 0),
            mem_limit_bytes=memory.limit,
            mem_bytes=memory.usage,
            mem_peak_bytes=memory.peak,
            pids=int(read(self._directories["pids"], f"{name}/pids.current")),
        )

    def open_peak(self, name: str) -> int:
        path = f"{name}/memory.max_usage_in_bytes"
        return os.open(path, os.O_RDWR | os.O_CLOEXEC, dir_fd=self._directories["memory"])

    def cpu_us(self, name: str, *, has_container: bool = False) -> int | None:
        cpu = self._directories["cpu"]
        if self._counts_cpu:
            return int(read(cpu, f"{name}/cpuacct.usage")) // 1000
        if not has_container or not self._cpuacct_path:
            return None
        found = read_numbers(cpu, f"{self._cpuacct_path}/{name}/cpuacct.usage")
        if not found:
            return None
        return found[0] // 1000

    def _cpu_times(self, name: str) -> tuple[int, int]:
        """Return user and system ticks.

        Without cpuacct, they cover only live processes and their reaped children.
        """
        if self._counts_cpu:
            spent = read_counters(self._directories["cpu"], f"{name}/cpuacct.stat")
            return spent.get("user", 0), spent.get("system", 0)
        times = [cpu_ticks(pid) for pid in self.members(name)]
        return sum(user for user, _ in times), sum(system for _, system in times)

    def remove(self, name: str) -> bool:
        # All hierarchies hold the same processes, and this one is the fastest to query.
        pids = self._directories["pids"]
        if not remove_directory(pids, name) and (
            self.members(name) or not self._remove_all(pids, name)
        ):
            return False
        others = [directory for directory in self._by_path.values() if directory != pids]
        gone = [self._remove_all(directory, name) for directory in others]
        return all(gone)

    def _remove_all(self, directory: int, name: str) -> bool:
        names = self._optional_cgroups.get(directory)
        if names is not None and name not in names:
            return True  # Each check would take time.
        if not remove_directory(directory, name):
            for cgroup in directories_below(directory, name):
                remove_directory(directory, cgroup)
            if not remove_directory(directory, name):
                return False
        if names is not None:
            names.discard(name)
        return True

    def names(self) -> list[str]:
        found = {name for directory in self._by_path.values() for name in directories_in(directory)}
        return sorted(found - {LAUNCHER})

    def enter_own(self) -> None:
        """Enter the launcher's cgroup, also in name=systemd, through which systemd kills units."""
        for path in self._own_places:
            cgroup = os.path.join(path, LAUNCHER)
            make_directories(cgroup)
            directory = open_directory(cgroup)
            try:
                write(directory, "cgroup.procs", b"%d" % os.getpid())
            finally:
                os.close(directory)

    def close(self) -> None:
        """Leave our own cgroup, then remove it and its parents as far as they are empty."""
        for path in self._own_places:
            above = os.path.dirname(path)
            directory = open_directory(os.path.dirname(above))
            try:
                write(directory, "cgroup.procs", b"%d" % os.getpid())
                for cgroup in (os.path.join(path, LAUNCHER), path, above):
                    if not remove_directory(directory, cgroup):
                        break
            finally:
                os.close(directory)
        # Podman has created the parent of its containers' cgroups in every hierarchy.
        for path in self._unused:
            with contextlib.suppress(OSError):
                os.rmdir(path)
                os.rmdir(os.path.dirname(path))


def _has_device_allowlist(mount: str) -> bool:
    """Return whether the launcher's cgroup has a device allowlist, as `DeviceAllow=` creates.

    The allowlist would not apply to a task that we move into another cgroup.
    """
    with open("/proc/self/cgroup", encoding="utf-8", errors="surrogateescape") as file:
        rows = [line.rstrip("\n").split(":", 2) for line in file]
    cgroup = next((path for _, controllers, path in rows if controllers == "devices"), "")
    try:
        with open(f"{mount}{cgroup}/devices.list", "rb") as listed:
            return listed.read().strip() != _ALL_DEVICES
    except FileNotFoundError:  # In a container, the mount may be that cgroup itself.
        return False


def _or_unlimited(bound: int | None) -> bytes:
    if bound is None:
        return b"-1"
    return b"%d" % bound
