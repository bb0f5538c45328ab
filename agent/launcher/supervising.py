"""Starts, watches, signals and reaps the launcher's tasks.

A task has ended when its first process is gone and nothing remains in its cgroup. Its end is on
disk before the agent learns of it.
"""

import contextlib
import os
import selectors
import signal
from collections.abc import Callable, Iterable

from msgspec.structs import replace

from agent.launcher.cgroups.contract import Bounds
from agent.launcher.exit_status import has_succeeded, set_end_of_child, set_exit_code
from agent.launcher.journal import Journal, LaunchForgotten, Record, marked_record, started_record
from agent.launcher.launch import (
    LAUNCHER_DIED,
    MACHINE_RESTARTED,
    Launch,
    is_same_process,
    report_of,
)
from agent.launcher.log_line import log
from agent.launcher.messages import LaunchPhase, StartTask, TaskReport
from agent.launcher.orphans import NEVER_BORN, Orphans
from agent.launcher.proc_stat import boot_id
from agent.launcher.processes import (
    has_in_environment,
    kill_rest_of_group,
    open_if_same,
    process_facts,
    signal_group,
)
from agent.launcher.starting import Starter
from agent.launcher.task_cgroups import TaskCgroups
from trimast.model.ids import LaunchId


class Supervisor:
    """
    Args:
        selector: gets the files to wait for, each with its launch.
        send: sends a report to the agent, after all recorded ends are on disk.

    Attributes:
        launches: all that the agent has not told us to forget, by name.
        live: how many of them have not ended.
    """

    def __init__(
        self,
        journal: Journal,
        cgroups: TaskCgroups,
        selector: selectors.BaseSelector,
        send: Callable[[TaskReport], None],
    ) -> None:
        self._journal = journal
        self._cgroups = cgroups
        self._selector = selector
        self._send = send
        self._boot_id = boot_id()
        self._starter = Starter(journal, cgroups)
        self._slots = self._starter.slots
        self._orphans = Orphans(journal.folder)
        self._ending: list[Launch] = []
        self._ended: list[Launch] = []
        self._to_resize: dict[LaunchId, Bounds] = {}
        self.launches = journal.launches
        self.live = 0

    @property
    def has_ending(self) -> bool:
        """The first process of some task is gone, but others of it remain."""
        return bool(self._ending)

    # Tasks of earlier launchers.

    def find_orphans(self) -> None:
        """Watch the tasks that earlier launchers have started. They are not our children."""
        last_in = {launch.cgroup: launch for launch in self.launches.values()}
        for launch in list(self.launches.values()):
            if last_in[launch.cgroup] is not launch:
                launch.cgroup = ""  # It was passed on, though the record of the end may be damaged.
            is_born = launch.is_live and (launch.pid or self._was_born(launch))
            launch.cgroup = self._cgroups.existing(launch.cgroup)  # `_was_born` needs its name.
            if is_born:
                launch.phase = LaunchPhase.VANISHED
                self._watch(launch)
        self.end_rests()
        self.read_ends()
        self.record_ends()

    def _was_born(self, launch: Launch) -> bool:
        """Its launcher died while it was starting it. False if the task certainly never ran.

        Then the launch is forgotten, so that the agent may start the task after all.
        """
        child = self._orphans.find_child(launch, self.launches.values())
        if child is NEVER_BORN:
            del self.launches[launch.name]
            self._journal.append([LaunchForgotten(launch.name)])
            return False
        if child is not None:
            launch.pid, launch.start_ticks = child
            self._journal.append([started_record(launch)])
        return True

    def adopt(self, launch: Launch) -> None:
        """Watch a task that only the agent has a record of."""
        launch.cgroup = self._cgroups.existing(launch.cgroup)
        if not launch.cgroup and launch.boot_id == self._boot_id and is_same_process(launch):
            launch.cgroup = self._cgroups.of_process(launch.pid)  # That of a task before it.
        self.launches[launch.name] = launch
        self._journal.append([started_record(launch)])
        self._watch(launch)

    def finish_start(self, launch: Launch, order: StartTask) -> None:
        """The agent has repeated its order, so it has got no report of the start. An earlier
        launcher may have died before it had limited the CPU: see `TaskCgroups.create`."""
        if launch.is_live and launch.cgroup and not launch.is_child:
            try:
                self._cgroups.limit_cpu(replace(order, cgroup=launch.cgroup))
            except (OSError, ValueError) as error:
                log("cpu_not_limited", launch=launch.name, error=str(error))

    def _watch(self, launch: Launch) -> None:
        """Watch a process that is not our child, if it still exists."""
        is_same_boot = launch.boot_id == self._boot_id
        handle = open_if_same(launch.pid, launch.start_ticks) if is_same_boot else None
        if handle is None:
            handle = self._recognise(launch)
        if handle is None and not is_same_boot:
            launch.why = MACHINE_RESTARTED
            self._ended.append(launch)
            return
        if handle is None:
            # Its first process ended while there was no launcher; others may remain.
            launch.why = LAUNCHER_DIED
            launch.is_reported = False
            self.live += 1
            self._ending.append(launch)
            return
        launch.phase, launch.handle = LaunchPhase.RUNNING, handle
        self._cgroups.read_paused(launch)
        self.live += 1
        self._selector.register(handle, selectors.EVENT_READ, launch)

    def _recognise(self, launch: Launch) -> int | None:
        """A pidfd of the task's process, if that exists but seems to have another start time.

        So it is in another time namespace than before, and after a restore from a checkpoint. The
        process is the task's if it is in the task's cgroup, or has the task's sandbox in its
        environment: no other process can.
        """
        facts = process_facts(launch.pid) if launch.pid else None
        if facts is None or facts.session != launch.pid:
            return None
        if not self._cgroups.contains(launch) and not has_in_environment(launch.pid, launch.folder):
            return None
        log("task_recognised", launch=launch.name, pid=launch.pid)
        launch.start_ticks, launch.boot_id = facts.start_ticks, self._boot_id
        self._journal.append([started_record(launch)])
        return open_if_same(launch.pid, launch.start_ticks)

    # Orders about running tasks.

    def signal(self, name: LaunchId, number: int, mark: str) -> None:
        launch = self.launches.get(name)
        if launch is None or not launch.is_live:
            return
        self._slots.give_up(name)
        if mark and not launch.mark:
            # Recorded before the signal is sent: otherwise a crash in between could make the end of
            # the task look like one of its own accord.
            launch.mark = mark
            self._journal.append([marked_record(launch)])
        if self._is_ours(launch) and not self._cgroups.signal(launch, number):
            log("task_not_signalled", launch=name, signal=number)

    def _is_ours(self, launch: Launch) -> bool:
        """A cgroup has only one live launch. A pid may be reused, unless it is of our child."""
        return bool(launch.cgroup) or launch.is_child or is_same_process(launch)

    def pause(self, name: LaunchId, paused: bool) -> None:
        launch = self.launches.get(name)
        if launch is None or not launch.is_live or not self._is_ours(launch):
            return
        self._slots.give_up(name)
        try:
            self._cgroups.pause(launch, paused=paused)
        except OSError as error:
            log("task_not_paused", launch=name, paused=paused, error=str(error))
        if launch.is_reported:
            self._send(report_of(launch))

    def resize(self, name: LaunchId, bounds: Bounds) -> None:
        self._slots.give_up(name)
        self._to_resize[name] = bounds
        self.retry_resizes()

    def retry_resizes(self) -> None:
        """Some tasks used more memory than their new limit when it was last tried."""
        for name, bounds in list(self._to_resize.items()):
            launch = self.launches.get(name)
            try:
                if launch is None or not launch.is_live or self._cgroups.resize(launch, bounds):
                    del self._to_resize[name]
            except OSError as error:
                log("task_not_resized", launch=name, error=str(error))
                del self._to_resize[name]

    def remove_unknown(self) -> None:
        """Remove cgroups and files that belong to no launch."""
        known = {
            launch.cgroup
            for launch in self.launches.values()
            if launch.is_live or not launch.is_reported
        }
        self._cgroups.remove_unknown(known)
        self._orphans.remove_unknown(self.launches.values())

    def forget(self, names: Iterable[LaunchId]) -> None:
        records: list[Record] = []
        for name in names:
            launch = self.launches.get(name)
            if launch is not None and not launch.is_live:
                del self.launches[name]
                records.append(LaunchForgotten(name))
        self._journal.append(records)

    def kill_all(self) -> None:
        log("killing_all_tasks", tasks=self.live)
        for launch in self.launches.values():
            if launch.is_live and self._is_ours(launch):
                self._cgroups.signal(launch, signal.SIGKILL)

    # Starting.

    def start_next(self, orders: list[StartTask]) -> None:
        """Start those that have waited for the tasks whose ends were just recorded."""
        if orders:
            self.start_all(orders)
        self._slots.remove_free()

    def start_all(self, orders: list[StartTask]) -> None:
        for launch in self._starter.start_all(orders):
            self.launches[launch.name] = launch
            if not launch.is_live:
                self._ended.append(launch)
                continue
            self.live += 1
            self._selector.register(launch.handle, selectors.EVENT_READ, launch)
            if launch.errors != -1:
                self._selector.register(launch.errors, selectors.EVENT_READ, launch)
            elif launch.is_reported:
                self._send(report_of(launch))

    # Ending.

    def handle_ready(self, launch: Launch, file: int) -> None:
        if launch.errors != -1:
            self._read_errors(launch)
        if file == launch.handle:
            self._selector.unregister(launch.handle)
            if not (launch.is_child and has_succeeded(launch.pid)):
                self._slots.give_up(launch.name)
                # Read now: the figures are gone once the cgroup is removed.
                launch.memory = self._cgroups.exceeded_memory(launch)
            self._ending.append(launch)

    def _read_errors(self, launch: Launch) -> None:
        """The pipe closes without a word when the program starts."""
        try:
            failure = os.read(launch.errors, 4096)
        except BlockingIOError:
            failure = b""
        self._selector.unregister(launch.errors)
        os.close(launch.errors)
        launch.errors = -1
        if failure:
            launch.why = failure.decode("utf-8", "replace")
        if launch.why:
            return  # The process exits by itself, and is then reported as FAILED.
        launch.is_reported = True
        self._send(report_of(launch))

    def end_rests(self) -> None:
        """Kill what remains of tasks whose first process is gone."""
        self._cgroups.remove_pending()
        ending, self._ending = self._ending, []
        for launch in ending:
            is_reaped = launch.is_child or self._orphans.is_reaped(launch)
            if self._slots.keep(launch) or (is_reaped and self._cgroups.end_rest(launch)):
                self.live -= 1
                self._ended.append(launch)
            else:
                self._ending.append(launch)

    def read_ends(self) -> list[Launch]:
        """Read how tasks have ended. Returns these."""
        for launch in self._ended:
            self._read_end(launch)
        return list(self._ended)

    def record_ends(self) -> None:
        """Record how tasks have ended, then report it. Children are reaped only once recorded.

        Until then their pids cannot be reused, so a record can never refer to another process.
        """
        ended, self._ended = self._ended, []
        if not ended:
            return
        self._journal.append_ends(ended)
        for launch in ended:
            if launch.is_child:
                with contextlib.suppress(ChildProcessError):
                    os.waitpid(launch.pid, 0)
            else:
                self._journal.sync_ends()
                self._orphans.forget(launch)
            if launch.handle != -1:
                os.close(launch.handle)
                launch.handle = -1
            launch.is_paused = False
            launch.is_reported = True
            self._send(report_of(launch))

    def _read_end(self, launch: Launch) -> None:
        if launch.phase is LaunchPhase.FAILED:
            return  # There never was a process.
        if not launch.is_child:
            if not launch.cgroup and launch.boot_id == self._boot_id:
                kill_rest_of_group(launch.pid, launch.folder)
            set_exit_code(launch, self._orphans.exit_code_of(launch))
            return
        # Kill its process group first, while the number of that is still its own.
        signal_group(launch.pid, signal.SIGKILL)
        set_end_of_child(launch)
