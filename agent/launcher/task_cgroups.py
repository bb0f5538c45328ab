"""Gives each launch a cgroup of its own, and makes sure that nothing of it remains afterwards.

A task is in its cgroup before it runs, and has finished when the cgroup is empty. Only then may
another task reuse that cgroup.
"""

import os
import signal
from typing import Final

from trimast.agent.launcher.cgroups.files import kill_listed, write
from trimast.agent.launcher.cgroups.interface import LAUNCHER, Bounds, Groups, Usage
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.log import log
from trimast.agent.launcher.messages import StartTask
from trimast.agent.launcher.meter import Meter
from trimast.agent.launcher.processes import is_stopped, list_group, list_tree, signal_group
from trimast.process.system_calls import pidfd_send_signal

_TRIAL: Final = "trial"


class TaskCgroups:
    """The cgroups of tasks. Without cgroups, process groups are used as far as possible."""

    def __init__(self, groups: Groups) -> None:
        self._groups = groups
        self.meter = Meter(groups)
        self._to_remove: set[str] = set()

    @property
    def kind(self) -> str:
        return self._groups.kind

    @property
    def reason(self) -> str:
        return self._groups.reason

    def probe_device_filter(self) -> str | None:
        """Test whether devices can be denied, and return the error or None.

        Denying devices needs root and kernel support.
        """
        try:
            self._groups.make(_TRIAL, Bounds(1024, closed_devices=((0, 0),)))
            self.remove_empty(_TRIAL)
        except OSError as error:
            return str(error)
        return None

    @property
    def has_pending_removals(self) -> bool:
        """Whether some cgroups are waiting for `remove_pending`."""
        return bool(self._to_remove)

    def existing(self, name: str) -> str:
        """Return `name`, or "" if this launcher has no such cgroup."""
        if name and self._groups.exists(name):
            return name
        return ""

    def of_process(self, pid: int) -> str:
        """Return the task cgroup that contains this process, or "" if there is none."""
        try:
            with open(f"/proc/{pid}/cgroup", encoding="utf-8", errors="replace") as file:
                names = {os.path.basename(line.rstrip("\n")) for line in file} - {"", LAUNCHER}
            return next((name for name in names if pid in self._groups.members(name)), "")
        except OSError:
            return ""

    def contains(self, launch: Launch) -> bool:
        """Return whether the launch's pid is in its cgroup, which holds only its own processes."""
        try:
            return bool(launch.cgroup) and launch.pid in self._groups.members(launch.cgroup)
        except OSError:
            return False

    def create(self, order: StartTask) -> None:
        """Create the order's cgroup, if it names one. Raises OSError, ValueError."""
        if order.cgroup:
            _check_name(order.cgroup)
            self._groups.make(order.cgroup, _bounds_of(order))

    def enter(self, name: str) -> None:
        """Move the calling process into a cgroup, if it names one. Raises OSError."""
        for path in self.list_entries(name):
            write(None, path, b"0")

    def list_entries(self, name: str) -> list[str]:
        """Return the result of `Groups.list_entries`, or [] without a name."""
        return self._groups.list_entries(name) if name else []

    def remove_empty(self, name: str) -> None:
        if not self._groups.remove(name):
            self._to_remove.add(name)

    def discard(self, order: StartTask) -> None:
        """Remove the cgroup of a task that could not be started."""
        if order.cgroup:
            self._to_remove.add(order.cgroup)

    def kill_remaining(self, launch: Launch) -> bool:
        """Kill a task's remaining processes and remove its cgroup. Return False to be retried."""
        if not launch.cgroup:
            return True
        try:
            if self._groups.remove(launch.cgroup):
                return True  # Already empty, as almost always.
            if not self._groups.kill_all(launch.cgroup):
                return False
            if not self._groups.remove(launch.cgroup):
                self._to_remove.add(launch.cgroup)
            return True
        except OSError as error:
            log("cgroup_not_ended", launch=launch.name, error=str(error))
            return True

    def signal(self, launch: Launch, number: int) -> bool:
        """Signal all processes of a task, even if it is paused. Return False if not permitted."""
        if not launch.cgroup:
            is_sent = signal_group(launch.pid, number)
            if launch.is_paused:
                launch.is_paused = False
                signal_group(launch.pid, signal.SIGCONT)
            return is_sent
        if number == signal.SIGKILL:
            if launch.is_child:
                # It may still be on its way into the cgroup.
                pidfd_send_signal(launch.handle, number)
            self._groups.kill_all(launch.cgroup)
            return True
        kill_listed(lambda: self.list_processes(launch), number)
        if launch.is_paused:
            # A frozen process cannot handle the signal.
            self.pause(launch, paused=False)
        return True

    def list_processes(self, launch: Launch) -> list[int]:
        """Return the processes of a task: its cgroup, or its process group with all descendants."""
        if not launch.cgroup:
            return [pid for member in list_group(launch.pid) for pid in list_tree(member)]
        # A process that is starting may still be on its way into the cgroup.
        starting = [launch.pid] if launch.errors != -1 else []
        try:
            return list({*self._groups.members(launch.cgroup), *starting})
        except OSError:
            return starting

    def resize(self, launch: Launch, bounds: Bounds) -> bool:
        """Change a task's limits, or return False if it uses too much memory. Raises OSError."""
        return not launch.cgroup or self._groups.resize(launch.cgroup, bounds)

    def pause(self, launch: Launch, *, paused: bool) -> None:
        """Pause or resume a task. Raises OSError."""
        if launch.cgroup:
            self._groups.freeze(launch.cgroup, paused)
        elif paused:
            signal_group(launch.pid, signal.SIGSTOP)
        else:
            signal_group(launch.pid, signal.SIGCONT)
        launch.is_paused = paused

    def read_paused(self, launch: Launch) -> None:
        """Find out whether a task that an earlier launcher has started is paused."""
        if launch.cgroup:
            launch.is_paused = self._groups.is_frozen(launch.cgroup)
        else:
            launch.is_paused = is_stopped(launch.pid)

    def exceeded_memory(
        self, launch: Launch, *, with_children: bool = False
    ) -> tuple[int | None, ...]:
        """Return limit, usage and peak in bytes if the task had an OOM kill, otherwise ()."""
        if not launch.cgroup:
            return ()
        try:
            if not self._groups.count_oom_kills(launch.cgroup, with_children=with_children):
                return ()
            memory = self._groups.memory(launch.cgroup)
        except OSError:
            return ()
        return memory.limit, memory.usage, memory.peak

    def usage(self, launch: Launch) -> Usage | None:
        """Return a task's resource usage, or None if it is unknown."""
        if not launch.cgroup:
            return None
        try:
            return self._groups.usage(launch.cgroup)
        except OSError:
            return None

    def remove_unknown(self, known: set[str]) -> None:
        """Remove the cgroups of launchers that died before they could record what was in them."""
        for name in self._groups.names():
            if name not in known and name not in self._to_remove:
                log("unknown_cgroup_ended", group=name)
                self._to_remove.add(name)
        self.remove_pending()

    def remove_pending(self) -> None:
        for name in list(self._to_remove):
            try:
                if self._groups.kill_all(name) and self._groups.remove(name):
                    self._to_remove.discard(name)
            except OSError as error:
                log("cgroup_not_ended", group=name, error=str(error))
                self._to_remove.discard(name)

    def close(self) -> None:
        try:
            self._groups.close()
        except OSError as error:
            log("cgroups_not_removed", error=str(error))


def _check_name(name: str) -> None:
    if not name.replace("-", "").replace("_", "").isalnum() or not name.isascii():
        raise ValueError(f"invalid cgroup name {name[:80]!r}")


def _bounds_of(order: StartTask) -> Bounds:
    """Return the order's validated bounds, or raise ValueError."""
    if order.bounds is None:
        raise ValueError("the order has no resource limits for it")
    order.bounds.check()
    return order.bounds
