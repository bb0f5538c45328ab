"""Freezes the tasks whose lease has expired, because another attempt may be about to start.

The launcher does this because it also runs while the agent is stalled or down. Only a renewal thaws
a task. An attempt that was given up gets no renewal, so it never runs again, not even to handle a
stop signal. See docs/decisions/0196-leases.md.
"""

import math
import os
import signal
import time
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from trimast.agent.launcher.journal import Journal, records_of
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.log import log
from trimast.agent.launcher.messages import (
    HoldStill,
    Lease,
    PauseTask,
    RenewLease,
    SignalTask,
    StartTask,
)
from trimast.agent.launcher.processes import list_tree
from trimast.agent.launcher.supervisor import Supervisor
from trimast.model.ids import LaunchId

WAIT_S_MAX: Final = 0.5
"""The timeout of a wait does not count the time in which the machine is suspended."""


class Leases:
    """The owner of `Launch.lease`. All signals and pauses that an agent orders pass through it."""

    def __init__(self, journal: Journal, supervisor: Supervisor) -> None:
        self._journal = journal
        self._supervisor = supervisor
        self._still: set[LaunchId] = set()
        self._until_s: dict[LaunchId, float] = {}
        """The leases of launches that have not started."""
        self._signals: dict[LaunchId, SignalTask] = {}
        """The signals that wait until their task is thawed."""
        self._due_s = 0.0

    @property
    def wait_s(self) -> float | None:
        """The time until `check` is due, or None if no running task has a lease."""
        if self._due_s == math.inf:
            return None
        return min(WAIT_S_MAX, max(0.0, self._due_s - _now_s()))

    def can_start(self, order: StartTask) -> bool:
        return order.lease is None or self._until_s.get(order.launch, 0.0) > _now_s()

    def grant(self, order: StartTask) -> StartTask:
        """Return an order that can start, with its lease."""
        if order.lease is None:
            return order
        until_s = self._until_s.pop(order.launch, 0.0)
        self._due_s = min(self._due_s, until_s)
        return replace(order, lease=replace(order.lease, until_s=until_s))

    def renew(self, order: RenewLease) -> None:
        now_s = _now_s()
        if order.until_s <= now_s:
            return
        self._until_s = {name: end_s for name, end_s in self._until_s.items() if end_s > now_s}
        self._due_s = min(self._due_s, order.until_s)
        for name in order.launches:
            launch = self._supervisor.launches.get(name)
            if launch is None:
                self._until_s[name] = order.until_s
            elif launch.is_live and launch.lease is not None:
                self._extend(launch, replace(launch.lease, until_s=order.until_s), now_s)

    def check(self) -> None:
        """Freeze the tasks whose lease has expired. Call this before any order is executed."""
        now_s = _now_s()
        if now_s < self._due_s:
            return
        self._due_s = math.inf
        for launch in self._supervisor.launches.values():
            lease = launch.lease
            if lease is None or not launch.is_live or lease.frozen_since_s is not None:
                continue
            if lease.until_s > now_s:
                self._due_s = min(self._due_s, lease.until_s)
            else:
                self._freeze(launch, lease, now_s)

    def signal(self, order: SignalTask) -> None:
        if order.number != signal.SIGKILL and self._find_frozen(order.launch):
            self._signals.setdefault(order.launch, order)
        else:
            self._signals.pop(order.launch, None)
            self._supervisor.signal(order)

    def hold_still(self, order: HoldStill) -> None:
        launch = self._supervisor.launches.get(order.launch)
        if order.is_still and launch is not None and not launch.is_paused:
            self._still.add(order.launch)
            self._supervisor.pause(order.launch, paused=True, is_reported=False)
        elif not order.is_still and order.launch in self._still:
            self.pause(PauseTask(order.launch, paused=False))

    def release_still(self) -> None:
        """Thaw the tasks that a disconnected agent was holding still."""
        for name in list(self._still):
            self.pause(PauseTask(name, paused=False))

    def pause(self, order: PauseTask) -> None:
        self._still.discard(order.launch)
        if launch := self._find_frozen(order.launch):
            assert launch.lease is not None
            self._record(launch, replace(launch.lease, was_paused=order.paused))
        else:
            self._supervisor.pause(order.launch, order.paused)

    def _find_frozen(self, name: LaunchId) -> Launch | None:
        launch = self._supervisor.launches.get(name)
        if launch is None or not launch.is_live or launch.lease is None:
            return None
        return None if launch.lease.frozen_since_s is None else launch

    def _freeze(self, launch: Launch, lease: Lease, now_s: float) -> None:
        log("lease_expired", launch=launch.name)
        was_paused = launch.is_paused and launch.name not in self._still
        self._still.discard(launch.name)
        launch.lease = replace(lease, frozen_since_s=now_s, was_paused=was_paused)
        self._supervisor.pause(launch.name, paused=True)
        _signal_container(lease, signal.SIGSTOP)
        if not launch.is_paused:
            _signal_container(lease, signal.SIGKILL)
            self._supervisor.signal(SignalTask(launch.name, signal.SIGKILL, ""))
        # After a crash before this record, the next launcher freezes the task again.
        self._record(launch, launch.lease)

    def _extend(self, launch: Launch, lease: Lease, now_s: float) -> None:
        if lease.frozen_since_s is None:
            self._record(launch, lease)
            return
        log("lease_regained", launch=launch.name)
        frozen_s = lease.frozen_s + now_s - lease.frozen_since_s
        self._record(launch, replace(lease, frozen_since_s=None, frozen_s=frozen_s))
        _signal_container(lease, signal.SIGCONT)
        self._supervisor.pause(launch.name, paused=lease.was_paused)
        if waiting := self._signals.pop(launch.name, None):
            self._supervisor.signal(waiting)

    def _record(self, launch: Launch, lease: Lease) -> None:
        launch.lease = lease
        self._journal.append(records_of(launch))


def _now_s() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def _signal_container(lease: Lease, number: int) -> None:
    """Signal a container that is in neither the cgroup nor the process group of its task."""
    if not lease.pid_file:
        return
    signalled: set[int] = set()
    with suppress(OSError, ValueError), open(lease.pid_file, "rb") as file:
        main = int(file.read())
        # A process may fork before it gets the signal.
        while found := set(list_tree(main)) - signalled:
            for pid in found:
                with suppress(OSError):
                    os.kill(pid, number)
            signalled |= found
            if number != signal.SIGSTOP:
                return
