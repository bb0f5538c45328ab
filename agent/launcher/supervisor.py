"""Starts, watches, signals and reaps the launcher's tasks.

A task has exited when its main process is gone and its cgroup is empty. The exit is on disk before
the agent learns of it.
"""

import contextlib
import errno
import os
import selectors
import signal
import time
from collections.abc import Callable, Iterable
from typing import Any, Final

from msgspec.structs import replace

from trimast.agent.launcher.cgroups.interface import PROCESS, Bounds
from trimast.agent.launcher.fork import NOT_STARTED
from trimast.agent.launcher.journal import (
    Journal,
    LaunchForgotten,
    Record,
    marked_record,
    started_record,
)
from trimast.agent.launcher.launch import (
    LAUNCHER_DIED,
    MACHINE_RESTARTED,
    Launch,
    is_same_process,
    report_of,
)
from trimast.agent.launcher.log import log
from trimast.agent.launcher.messages import LaunchPhase, SignalTask, StartTask, TaskReport
from trimast.agent.launcher.oom_kills import OomKillCounter
from trimast.agent.launcher.orphans import OrphanExit, Orphans
from trimast.agent.launcher.placeholders import PlaceholderWatch
from trimast.agent.launcher.proc_stat import boot_id
from trimast.agent.launcher.processes import (
    has_in_environment,
    kill_remaining_members,
    list_tree,
    open_if_same,
    process_facts,
    signal_group,
)
from trimast.agent.launcher.starter import Starter
from trimast.agent.launcher.stop import Stop
from trimast.agent.launcher.task_cgroups import TaskCgroups
from trimast.model.ids import LaunchId

LINGER_POLL_S: Final = 0.02
_FAILURE_BYTES_MAX: Final = 64 * 1024


class Supervisor:
    """The supervisor of all launches.

    Args:
        selector: Watches the file descriptors of each launch.
        send: Sends a report to the agent, after all recorded exits are on disk.

    Attributes:
        launches: The launches that the agent has not asked to forget, by id.
        live: The number of launches that have not exited.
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
        self.can_mount = self._starter.can_mount
        self.can_mount_sandbox = self._starter.can_mount_sandbox
        self.list_commands: Callable[[LaunchId], list[int]] = lambda _launch: []
        """Returns the pids of the commands that run inside a task."""
        self._networks = self._starter.networks
        self._orphans = Orphans(journal.directory)
        self._exiting: list[Launch] = []
        self._exited: list[Launch] = []
        self._lingering: list[Launch] = []
        self._stops: dict[LaunchId, Stop] = {}
        self._oom_kills = OomKillCounter()
        self._placeholders = PlaceholderWatch()
        self._to_resize: dict[LaunchId, Bounds] = {}
        self.launches = journal.launches
        self.live = 0

    @property
    def has_exiting(self) -> bool:
        """Whether some task's main process is gone while its other processes remain."""
        return bool(self._exiting)

    @property
    def next_check_s(self) -> float | None:
        """When `check_running` is due by the monotonic clock, or None if no task needs it."""
        if self._lingering or any(stop.has_waiting for stop in self._stops.values()):
            return time.monotonic() + LINGER_POLL_S
        times_s = [self._networks.due_s]
        if self.live and self._cgroups.kind != PROCESS:
            times_s.append(self._oom_kills.due_s)
        return min((due_s for due_s in times_s if due_s is not None), default=None)

    # Tasks of earlier launchers.

    def find_orphans(self) -> None:
        """Watch the tasks that earlier launchers have started. They are not our children."""
        last_in = {launch.cgroup: launch for launch in self.launches.values()}
        for launch in list(self.launches.values()):
            if last_in[launch.cgroup] is not launch:
                launch.cgroup = ""  # It was reused, even if the exit record is damaged.
            launch.cgroup = self._cgroups.existing(launch.cgroup)
            if launch.is_live:
                launch.phase = LaunchPhase.VANISHED
                self._watch(launch)
        self.kill_leftovers()
        self.read_exits()
        self.record_exits()

    def adopt(self, launch: Launch) -> None:
        """Watch a task that only the agent has a record of."""
        launch.cgroup = self._cgroups.existing(launch.cgroup)
        if not launch.cgroup and launch.boot_id == self._boot_id and is_same_process(launch):
            launch.cgroup = self._cgroups.of_process(launch.pid)  # It may have another name.
        self.launches[launch.name] = launch
        self._journal.append([started_record(launch)])
        self._watch(launch)

    def _watch(self, launch: Launch) -> None:
        """Watch a process that is not our child, if it still exists."""
        is_same_boot = launch.boot_id == self._boot_id
        if launch.is_of_job and is_same_boot:
            self._watch_placeholders(launch.name, launch.directory, has_gap=True)
        handle: int | None = None
        if is_same_boot:
            handle = open_if_same(launch.pid, launch.start_ticks)
        if handle is None:
            handle = self._recognise(launch)
        if handle is None and not is_same_boot:
            launch.reason = MACHINE_RESTARTED
            self._exited.append(launch)
            return
        if handle is None:
            # Its main process exited while there was no launcher; others may remain.
            launch.reason = LAUNCHER_DIED
            launch.is_reported = False
            launch.memory = self._cgroups.exceeded_memory(launch)
            launch.totals = self._cgroups.meter.measure(launch, has_just_exited=False)
            self.live += 1
            self._exiting.append(launch)
            return
        launch.phase = LaunchPhase.RUNNING
        launch.handle = handle
        self._cgroups.read_paused(launch)
        self.live += 1
        self._selector.register(handle, selectors.EVENT_READ, launch)

    def _recognise(self, launch: Launch) -> int | None:
        """Return a pidfd for the task's process if it exists but shows a different start time.

        That happens in a different time namespace, and after a restore from a checkpoint. Only the
        task's own process can be in its cgroup or have its sandbox in the environment.
        """
        if not launch.pid:
            return None
        facts = process_facts(launch.pid)
        if facts is None or facts.session != launch.pid:
            return None
        if not self._cgroups.contains(launch) and not has_in_environment(
            launch.pid, launch.directory
        ):
            return None
        log("task_recognised", launch=launch.name, pid=launch.pid)
        launch.start_ticks = facts.start_ticks
        launch.boot_id = self._boot_id
        self._journal.append([started_record(launch)])
        return open_if_same(launch.pid, launch.start_ticks)

    # Orders about running tasks.

    def signal(self, order: SignalTask) -> None:
        launch = self.launches.get(order.launch)
        if launch is None or not launch.is_live:
            return
        if order.mark and not launch.mark:
            # Record the mark before sending the signal. Otherwise a crash in between could make the
            # task appear to have exited by itself.
            launch.mark = order.mark
            self._journal.append([marked_record(launch)])
        self._cgroups.meter.sample_cpu(launch)
        if order.number == signal.SIGKILL and launch.name in self._stops:
            self._stops.pop(launch.name).kill()
        if not self._is_ours(launch):
            return
        if launch.is_of_job and order.mark and order.number != signal.SIGKILL:
            self._begin_stop(launch, order)
        elif not self._cgroups.signal(launch, order.number):
            log("task_not_signalled", launch=launch.name, signal=order.number)

    def _begin_stop(self, launch: Launch, order: SignalTask) -> None:
        if launch.name in self._stops:
            return  # A restarted agent repeats its order, and a second signal could abort a save.
        pids = list(self._cgroups.list_processes(launch))
        if not launch.cgroup:  # The ranks that another node has started must save their work too.
            pids += (
                pid for command in self.list_commands(launch.name) for pid in list_tree(command)
            )
        self._stops[launch.name] = Stop(pids, order.number, spares_workers=order.spares_workers)
        if launch.is_paused:
            self._cgroups.pause(launch, paused=False)

    def _is_ours(self, launch: Launch) -> bool:
        """Return whether a launch can be signalled without hitting an unrelated process.

        A cgroup has only one live launch, but a pid may be reused unless it belongs to our child.
        """
        return bool(launch.cgroup) or launch.is_child or is_same_process(launch)

    def pause(self, name: LaunchId, paused: bool, *, is_reported: bool = True) -> None:
        launch = self.launches.get(name)
        if launch is None or not launch.is_live or not self._is_ours(launch):
            return
        try:
            self._cgroups.pause(launch, paused=paused)
        except OSError as error:
            log("task_not_paused", launch=name, paused=paused, error=str(error))
        if launch.is_reported and is_reported:
            self._send(report_of(launch))

    def resize(self, name: LaunchId, bounds: Bounds) -> None:
        self._to_resize[name] = bounds
        self.retry_resizes()

    def retry_resizes(self) -> None:
        """Apply pending resizes, which fail while a task uses more memory than its new limit."""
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
        for stop in self._stops.values():
            stop.kill()
        self._stops.clear()
        for launch in self.launches.values():
            if launch.is_live and self._is_ours(launch):
                self._cgroups.signal(launch, signal.SIGKILL)

    # Starting.

    def start_all(self, orders: list[StartTask]) -> None:
        for order in orders:
            if order.has_placeholders:
                self._watch_placeholders(order.launch, order.directory)
        for launch in self._starter.start_all(orders):
            self.launches[launch.name] = launch
            if not launch.is_live:
                self._exited.append(launch)
                continue
            self.live += 1
            self._selector.register(launch.handle, selectors.EVENT_READ, launch)
            self._selector.register(launch.errors, selectors.EVENT_READ, launch)

    # Placeholders.

    def _watch_placeholders(self, name: LaunchId, sandbox: str, *, has_gap: bool = False) -> None:
        self._placeholders.begin(name, sandbox, has_gap=has_gap)
        events = self._placeholders.events
        if events != -1 and events not in self._selector.get_map():
            self._selector.register(events, selectors.EVENT_READ, self._placeholders)

    def _kill_readers(self) -> None:
        """Kill the tasks that have read a placeholder."""
        for name, read in self._placeholders.read_events():
            launch = self.launches[name]
            if launch.placeholder_read is None and not launch.mark:
                launch.placeholder_read = read
                if launch not in self._exited and launch not in self._exiting:
                    self.signal(SignalTask(name, signal.SIGKILL, ""))

    def _end_placeholders(self, launch: Launch) -> None:
        """Let a task that has read a placeholder count as killed, whatever its exit code is."""
        unnoticed = self._placeholders.end(launch)
        launch.placeholder_read = launch.placeholder_read or unnoticed
        if launch.placeholder_read is None:
            return
        if launch.phase is LaunchPhase.FAILED and launch.errno == errno.ENOEXEC:
            # Its own program is the placeholder.
            launch.phase = LaunchPhase.ENDED
            launch.reason = ""
        if launch.phase is LaunchPhase.ENDED:
            launch.exit_code = None
            launch.signal = int(signal.SIGKILL)

    # Exits.

    def handle_ready(self, launch: Launch, file: int) -> None:
        if launch.errors != -1:
            self._read_errors(launch)
        if file == launch.handle:
            self._selector.unregister(launch.handle)
            if launch.name in self._stops:
                self._lingering.append(launch)
            else:
                self._begin_exit(launch)

    def _begin_exit(self, launch: Launch) -> None:
        """Read the figures of a task, which are gone once its cgroup is removed."""
        if not (launch.is_child and has_succeeded(launch.pid)):
            launch.memory = launch.memory or self._cgroups.exceeded_memory(launch)
        launch.totals = self._cgroups.meter.measure(launch, has_just_exited=True)
        self._exiting.append(launch)

    def check_running(self) -> None:
        """Handle what no file descriptor reports: kills for memory, and the exits of children."""
        self._networks.close_idle(time.monotonic())
        if self.live and self._cgroups.kind != PROCESS and self._oom_kills.has_changed():
            self._kill_partial_tasks()
        for stop in self._stops.values():
            if stop.has_waiting:
                stop.advance()
        # A shell dies of the signal at once, while the program that it has started saves its state.
        lingering = self._lingering
        self._lingering = []
        for launch in lingering:
            if launch.name in self._stops and self._stops[launch.name].advance():
                self._lingering.append(launch)
            else:
                self._begin_exit(launch)

    def _kill_partial_tasks(self) -> None:
        """Kill the tasks of jobs that have lost a process for lack of memory, as cgroup v2 does."""
        for launch in self.launches.values():
            if launch.is_live and launch.is_of_job and not (launch.memory or launch.survives_oom):
                launch.memory = self._cgroups.exceeded_memory(launch, with_children=True)
                if launch.memory:
                    self.signal(SignalTask(launch.name, signal.SIGKILL, ""))

    def _read_errors(self, launch: Launch) -> None:
        """Read the error pipe, which closes without data when the program starts."""
        try:
            failure = os.read(launch.errors, _FAILURE_BYTES_MAX)
        except BlockingIOError, ConnectionResetError:  # The process was killed.
            failure = b""
        self._selector.unregister(launch.errors)
        os.close(launch.errors)
        launch.errors = -1
        if failure:
            launch.reason, launch.errno, launch.start_error = launch.decode_failure(failure)
            log("start_failed", launch=launch.name, reason=launch.reason)
        if launch.reason:
            return  # The process exits by itself, and is then reported as FAILED.
        launch.is_reported = True
        self._send(report_of(launch))

    def kill_leftovers(self) -> None:
        """Kill the remaining processes of tasks whose main process is gone."""
        self._cgroups.remove_pending()
        ending = self._exiting
        self._exiting = []
        for launch in ending:
            is_reaped = launch.is_child or self._orphans.is_reaped(launch)
            if launch.is_of_job and not launch.memory:
                launch.memory = self._cgroups.exceeded_memory(launch)
            if is_reaped and self._cgroups.kill_remaining(launch):
                self.live -= 1
                self._exited.append(launch)
            else:
                self._exiting.append(launch)

    def read_exits(self) -> None:
        """Read the exit status of the tasks that have exited."""
        self._kill_readers()  # The events of a task precede its exit.
        for launch in self._exited:
            self._read_exit(launch)
            self._end_placeholders(launch)
            self._networks.release(launch)

    def record_exits(self) -> None:
        """Record and then report the exits of tasks.

        Children are reaped only after they are recorded, so a record never refers to a reused pid.
        """
        ended = self._exited
        self._exited = []
        if not ended:
            return
        self._journal.append_exits(ended)
        for launch in ended:
            self._stops.pop(launch.name, None)
            if launch.is_child:
                with contextlib.suppress(ChildProcessError):
                    os.waitpid(launch.pid, 0)
            else:
                self._journal.sync_exits()
                self._orphans.forget(launch)
            if launch.handle != -1:
                os.close(launch.handle)
                launch.handle = -1
            launch.is_paused = False
            launch.is_reported = True
            self._send(report_of(launch))

    def _read_exit(self, launch: Launch) -> None:
        if launch.phase is LaunchPhase.FAILED:
            return  # There never was a process.
        if not launch.is_child:
            if not launch.cgroup and launch.boot_id == self._boot_id:
                kill_remaining_members(launch.pid, launch.directory)
            set_orphan_exit(launch, self._orphans.exit_of(launch))
            return
        # Kill its process group first, while the group id cannot be reused.
        signal_group(launch.pid, signal.SIGKILL)
        collect_exit_status(launch)


def has_succeeded(pid: int) -> bool:
    status = _exit_status(pid)
    return bool(status.si_code == os.CLD_EXITED and status.si_status == 0)


def collect_exit_status(launch: Launch) -> None:
    """Store the exit status of a child in its launch. A failed start has already set `reason`."""
    status = _exit_status(launch.pid)
    if launch.reason:
        launch.phase = LaunchPhase.FAILED
        return
    launch.phase = LaunchPhase.ENDED
    if status.si_code == os.CLD_EXITED:
        launch.exit_code = status.si_status
    else:
        launch.signal = status.si_status


def set_orphan_exit(launch: Launch, status: OrphanExit | None) -> None:
    """Store the exit status that the keeper recorded, or None if the keeper was killed too."""
    if status is None:
        launch.phase = LaunchPhase.VANISHED
        launch.reason = launch.reason or LAUNCHER_DIED
        return
    if status.code == -NOT_STARTED:
        launch.phase = LaunchPhase.FAILED
        launch.reason = "the agent's launcher has died before the command could start"
        launch.errno = errno.ECANCELED
        return
    if status.is_at_shutdown and launch.is_of_job:
        # Many programs exit with 0 on SIGTERM, without having finished their work.
        launch.phase = LaunchPhase.VANISHED
        launch.reason = MACHINE_RESTARTED
        launch.signal = int(signal.SIGTERM)
        return
    launch.phase = LaunchPhase.ENDED
    launch.reason = ""
    launch.totals = replace(launch.totals, exited_s=status.exited_s or launch.totals.exited_s)
    code = status.code
    if code < 0:
        launch.signal = -code
    else:
        launch.exit_code = code
    if code == 0 and not launch.is_of_job:
        launch.memory = ()


def _exit_status(pid: int) -> Any:
    """Read the exit status of a child without reaping it, so that it keeps its pid."""
    return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
