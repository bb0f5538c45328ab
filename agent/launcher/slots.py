"""Passes the cgroup and the /dev/shm of a task on to the next one in its line.

To create and remove them takes the kernel as long as a short program runs. They are passed on only
after a success that has left nothing behind, to a task with the same user and limits. See
docs/decisions/0041-short-tasks-share-a-slot.md.
"""

import time
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from agent.launcher.launch import Launch
from agent.launcher.messages import StartTask
from agent.launcher.shared_memory import OwnShm
from agent.launcher.task_cgroups import TaskCgroups
from trimast.model.ids import LaunchId

AGE_MAX_S: Final = 5.0
"""An older slot is not passed on. The counters of a cgroup cannot be reset, so this is how much of
the past the usage of a task may include."""
LEFT_BYTES_MAX: Final = 2 * 1024 * 1024
"""Memory that earlier tasks may have left in the cgroup: mostly cached files."""


@dataclass(slots=True)
class _Slot:
    first: StartTask
    until_s: float

    def suits(self, order: StartTask) -> bool:
        first = self.first
        is_alike = (first.user, first.restrictions) == (order.user, order.restrictions)
        return is_alike and first.bounds == order.bounds


class Slots:
    """Only launches that wait for another one get a slot: others are rarely followed."""

    def __init__(self, cgroups: TaskCgroups, own_shm: OwnShm) -> None:
        self._cgroups = cgroups
        self._own_shm = own_shm
        self._used: dict[LaunchId, _Slot] = {}
        self._free: dict[LaunchId, _Slot] = {}
        """By the launch that has ended there."""

    def place(self, order: StartTask, *, is_entered: bool) -> StartTask:
        """Provide a cgroup, and return the order with its name. Raises OSError, ValueError.

        Args:
            is_entered: see `TaskCgroups.create`.
        """
        predecessor = order.predecessor
        slot = None if predecessor is None else self._free.get(predecessor)
        if predecessor is not None and slot is not None and slot.suits(order):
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
        """Its first process has ended, and is not reaped yet. True if nothing else remains of the
        task, and its slot is free until `remove_free`."""
        slot = self._used.get(launch.name)
        if slot is None:
            return False
        if time.monotonic() > slot.until_s or not self._cgroups.is_clean(launch, LEFT_BYTES_MAX):
            self.give_up(launch.name)
            return False
        self._free[launch.name] = self._used.pop(launch.name)
        return True

    def give_up(self, launch: LaunchId) -> None:
        """Its slot will not be passed on, and ends with the task."""
        slot = self._used.pop(launch, None)
        if slot is not None:
            self._own_shm.release(slot.first.cgroup)

    def remove_free(self) -> None:
        """Remove those that no task has taken."""
        while self._free:
            _, slot = self._free.popitem()
            self._own_shm.release(slot.first.cgroup)
            self._cgroups.remove_empty(slot.first.cgroup)
