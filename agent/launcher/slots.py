"""Passes the cgroup of a task on to the next task of its user.

Creating and removing a cgroup takes the kernel as long as running a short program.
They are reused only after a successful task that left nothing behind. See
docs/decisions/0008-a-cgroup-a-task.md.
"""

import time
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from trimast.agent.launcher.cgroups.interface import Bounds, Device
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.messages import Restrictions, StartTask, User
from trimast.agent.launcher.task_cgroups import TaskCgroups
from trimast.model.ids import JOBS, LaunchId
from trimast.model.value import Value

AGE_MAX_S: Final = 5.0
"""The age after which a slot is not reused.

This bounds how much earlier usage the figures of a running task include.
"""
IDLE_MAX_S: Final = 0.5
"""How long a slot waits for the masters to send another task."""
LEFT_BYTES_MAX: Final = 2 * 1024 * 1024
"""Memory that earlier tasks may have left in the cgroup: mostly cached files."""


class _Kind(Value):
    """All that the tasks of a slot have in common. Their other limits can be changed."""

    user: User | None
    restrictions: Restrictions
    closed_devices: tuple[Device, ...]
    survives_oom: bool


class _Slot(Struct):
    cgroup: str
    kind: _Kind
    bounds: Bounds
    until_s: float


class Slots:
    """The reusable slots. Only tasks of jobs and prefetched ones get one."""

    def __init__(self, cgroups: TaskCgroups) -> None:
        self._cgroups = cgroups
        self._used: dict[LaunchId, _Slot] = {}
        self._free: list[tuple[float, _Slot]] = []
        """The free slots with the time of their removal, earliest first."""

    @property
    def due_s(self) -> float | None:
        """When `remove_free` is due by the monotonic clock, or None if no slot is free."""
        return self._free[0][0] if self._free else None

    def place(self, order: StartTask) -> StartTask:
        """Provide a cgroup, and return the order with its name. Raises OSError, ValueError."""
        bounds = order.bounds
        has_successors = order.launch.key.framework_id == JOBS or order.predecessor is not None
        # Podman is told the name of its cgroup beforehand.
        if bounds is None or not order.cgroup or order.is_proxy or not has_successors:
            self._cgroups.create(order)
            return order
        bounds.check()
        kind = _Kind(order.user, order.restrictions, bounds.closed_devices, bounds.survives_oom)
        slot = self._take_free(kind, bounds)
        if slot is None:
            self._cgroups.create(order)
            self._used[order.launch] = _Slot(
                order.cgroup, kind, bounds, time.monotonic() + AGE_MAX_S
            )
            return order
        self._cgroups.meter.reset(slot.cgroup)
        self._used[order.launch] = slot
        return replace(order, cgroup=slot.cgroup, has_used_cgroup=True)

    def keep(self, launch: Launch) -> bool:
        """Try to keep the slot of a task whose main process has exited but is not reaped.

        Record its exit before the next `place`, or the journal would have two tasks in one cgroup.

        Returns:
            True if nothing else remains of the task.
        """
        slot = self._used.get(launch.name)
        if slot is None:
            return False
        now_s = time.monotonic()
        if now_s > slot.until_s or not self._cgroups.is_clean(launch, LEFT_BYTES_MAX):
            self.give_up(launch.name)
            return False
        self._free.append((now_s + IDLE_MAX_S, self._used.pop(launch.name)))
        return True

    def give_up(self, launch: LaunchId) -> None:
        """Prevent the reuse of a launch's slot, which is then removed with the task."""
        self._used.pop(launch, None)

    def remove_free(self, now_s: float) -> None:
        """Remove the slots that no task has reused in time."""
        while self._free and self._free[0][0] <= now_s:
            _, slot = self._free.pop(0)
            self._remove(slot)

    def _take_free(self, kind: _Kind, bounds: Bounds) -> _Slot | None:
        """Return the slot of a kind that was freed last, with these limits, or None."""
        for position in reversed(range(len(self._free))):
            _, slot = self._free[position]
            if slot.kind != kind:
                continue
            del self._free[position]
            if slot.bounds == bounds or self._cgroups.try_to_resize(slot.cgroup, bounds):
                slot.bounds = bounds
                return slot
            self._remove(slot)
        return None

    def _remove(self, slot: _Slot) -> None:
        self._cgroups.remove_empty(slot.cgroup)
