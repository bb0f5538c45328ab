"""Starts task processes in their cgroups, and records each before its program runs."""

import os
import signal
import time
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from trimast.agent.launcher.fork import Spawner, is_protected_from_oom
from trimast.agent.launcher.journal import Journal, started_record, starting_record
from trimast.agent.launcher.launch import Launch, StartFailure
from trimast.agent.launcher.log import log
from trimast.agent.launcher.messages import LaunchPhase, StartTask
from trimast.agent.launcher.namespaces import FIXED_SANDBOX, hide_others
from trimast.agent.launcher.proc_stat import boot_id, mark_of
from trimast.agent.launcher.shared_memory import PrivateShm, try_in_child
from trimast.agent.launcher.task_cgroups import TaskCgroups
from trimast.agent.launcher.vfork import Vforker, can_vfork
from trimast.model.ids import LaunchId
from trimast.model.jobs.start_error import StartError


class Starter:
    """Starts tasks by fork or vfork.

    Attributes:
        slots: The reusable slots of the tasks that it has started.
    """

    def __init__(self, journal: Journal, cgroups: TaskCgroups) -> None:
        self._journal = journal
        self._cgroups = cgroups
        self._boot_id = boot_id()
        self._mark = mark_of(os.getpid())
        if (own_shm := PrivateShm()).error:
            log("shm_not_isolated", reason=own_shm.error)
        self.can_mount = not own_shm.error
        self.can_mount_sandbox = self.can_mount and _create_mount_point()
        self.slots = Slots(cgroups, own_shm)
        hide_error = try_in_child(hide_others)
        if hide_error:
            log("other_users_visible", reason=hide_error)
        self._spawner = Spawner(
            self._boot_id,
            enter=cgroups.enter,
            can_own_shm=not own_shm.error,
            can_hide=not hide_error,
        )
        self._vforker = Vforker(
            boot_id=self._boot_id,
            limits=self._spawner.limits,
            enter=cgroups.enter,
            leave=cgroups.leave,
            on_left=self._limit_cpu,
            own_shm=own_shm,
            on_start=self._record_starting,
            on_started=self._record_started,
        )

    def start_all(self, orders: list[StartTask]) -> list[Launch]:
        """Return a launch for each order, in phase FAILED if no process was started."""
        is_protected = is_protected_from_oom()
        to_vfork: list[StartTask] = []
        to_fork: list[StartTask] = []
        failed: dict[LaunchId, StartFailure] = {}
        for order in orders:
            if order.read_only and not self.can_mount:
                order = replace(order, read_only=())
            is_vforked = not is_protected and can_vfork(order)
            try:
                order = self.slots.place(order, is_entered=is_vforked)
            except (OSError, ValueError) as error:
                failed[order.launch] = StartFailure.from_error(
                    error, "its cgroup cannot be created: "
                )
                continue
            if is_vforked:
                to_vfork.append(order)
            else:
                to_fork.append(order)
        launches, not_vforked = self._vforker.start_all(to_vfork)
        failed |= not_vforked
        try:
            launches += self._fork_all(to_fork)
        except CannotFork as error:
            failed |= {order.launch: StartFailure.from_error(error) for order in to_fork}
        self._cgroups.discard(order for order in to_vfork + to_fork if order.launch in failed)
        for name, (reason, errno, start_error) in failed.items():
            log("start_failed", launch=name, reason=reason)
            self.slots.give_up(name)
            launches.append(
                Launch(
                    name, LaunchPhase.FAILED, reason=reason, errno=errno, start_error=start_error
                )
            )
        return launches

    def _record_starting(self, order: StartTask) -> None:
        """Record one start at a time, so that a crash leaves at most one task in doubt."""
        record = starting_record(
            order.launch, self._boot_id, order.cgroup, self._mark, survives_oom=order.survives_oom
        )
        self._journal.append([record])

    def _record_started(self, launch: Launch) -> None:
        self._journal.append([started_record(launch)])

    def _limit_cpu(self, launch: Launch, order: StartTask) -> None:
        try:
            self._cgroups.limit_cpu(order)
        except OSError as error:
            # Without its limits it could take the CPU from other tasks.
            launch.reason = f"its CPU cannot be limited: {error}"
            launch.errno = error.errno or 0
            launch.start_error = StartError.OTHER
            launch.is_reported = False
            self.slots.give_up(launch.name)
            self._cgroups.signal(launch, signal.SIGKILL)

    def _fork_all(self, orders: list[StartTask]) -> list[Launch]:
        """Fork and record a batch. Raise CannotFork, or OSError if the journal write fails."""
        if not orders:
            return []
        try:
            launches = self._spawner.fork_all(orders)
        except OSError as error:
            raise CannotFork(error.errno, error.strerror) from error
        # The gate opens only after this: no task runs whose pid is not recorded.
        self._journal.append([started_record(launch) for launch in launches])
        self._spawner.open_gate(len(launches))
        return launches


def _create_mount_point() -> bool:
    """Create `FIXED_SANDBOX`, and return whether it exists."""
    try:
        os.makedirs(FIXED_SANDBOX, exist_ok=True)
    except OSError as error:
        log("checkpoint_paths_vary", reason=str(error))
        return False
    return True


class CannotFork(OSError):
    """No task of a batch runs, and none will."""


# Slots. A prefetched task reuses the cgroup and /dev/shm of its predecessor, because creating and
# removing them takes the kernel as long as running a short program. They are reused only after a
# successful task that left nothing behind, and only by a task with the same user and limits. See
# docs/decisions/0008-a-cgroup-a-task.md.

AGE_MAX_S: Final = 5.0
"""The age after which a slot is not reused.

This bounds how much earlier usage the figures of a running task include.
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
            order = replace(order, cgroup=slot.first.cgroup, has_used_cgroup=True)
            self._cgroups.meter.reset(order.cgroup)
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
