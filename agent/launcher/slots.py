"""Reuses the cgroup and /dev/shm of a task for its prefetched successor.

Creating and removing them takes the kernel as long as running a short program. They are reused only
after a successful task that left nothing behind, and only by a task with the same user and limits.
See docs/decisions/0041-short-tasks-share-a-slot.md.
"""

import time
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from agent.launcher.launch import Launch
from agent.launcher.messages import StartTask
from agent.launcher.shared_memory import PrivateShm
from agent.launcher.task_cgroups import TaskCgroups
from trimast.model.ids import LaunchId

AGE_MAX_S: Final = 5.0
"""The age after which a slot is not reused.

Cgroup counters cannot be reset, so this bounds how much earlier usage a task's figures include.
"""
LEFT_BYTES_MAX: Final = 2 * 1024 * 1024
"""Memory that earlier tasks may have left in the cgroup: mostly cached files."""


@dataclass(slots=True)
class _Slot:
    first: StartTask
    until_s: float

    def is_compatible(self, order: StartTask) -> bool:
        first = self.first
        is_alike = (first.user, first.restrictions) == (order.user, order.restrictions)
        return is_alike and first.bounds == order.bounds


class Slots:
    """The reusable slots. Only prefetched launches get one, since others rarely have successors."""

    def __init__(self, cgroups: TaskCgroups, own_shm: PrivateShm) -> None:
        self._cgroups = cgroups
        self._own_shm = own_shm
        self._used: dict[LaunchId, _Slot] = {}
        self._free: dict[LaunchId, _Slot] = {}
        """The free slots, keyed by the launch that last ran in each."""

    def place(self, order: StartTask, *, is_entered: bool) -> StartTask:
        """Provide a cgroup, and return the order with its name. Raises OSError, ValueError.

        Args:
            is_entered: See `TaskCgroups.create`.
        """
        predecessor = order.predecessor
        slot = None if predecessor is None else self._free.get(predecessor)
        if predecessor is not None and slot is not None and slot.is_compatible(order):
            order = replace(order, cgroup=slot.first.cgroup)
            if is_entered:
                self._cgroups.unlimit_cpu(order)
            self._used[order.launch] = self._free.pop(predecessor)
            return order
        self._cgroups.create(order, is_entered=is_entered)
        if order.predecessor and order.cgroup:
            self._used[order.launch] = _Slot(order, time.monotonic() + AGE_MAX_S)
        return order

    def keep(self, launch: Launch) -> bool:
        """Try to keep the slot of a task whose main process has exited but is not reaped.

        Returns:
            True if nothing else remains of the task. The slot is then free until `remove_free`.
        """
        slot = self._used.get(launch.name)
        if slot is None:
            return False
        if time.monotonic() > slot.until_s or not self._cgroups.is_clean(launch, LEFT_BYTES_MAX):
            self.give_up(launch.name)
            return False
        self._free[launch.name] = self._used.pop(launch.name)
        return True

    def give_up(self, launch: LaunchId) -> None:
        """Prevent the reuse of a launch's slot, which is then removed with the task."""
        slot = self._used.pop(launch, None)
        if slot is not None:
            self._own_shm.release(slot.first.cgroup)

    def remove_free(self) -> None:
        """Remove the slots that no task has reused."""
        while self._free:
            _, slot = self._free.popitem()
            self._own_shm.release(slot.first.cgroup)
            self._cgroups.remove_empty(slot.first.cgroup)
