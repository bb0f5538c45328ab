"""Runs tasks through the launcher, each with its own sandbox and cgroup.

Where there are no cgroups, tasks have only process groups, and no limits.
"""

import asyncio
import math
import signal
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path

import structlog
from msgspec import Struct

from trimast.agent.checkpoints.downloads import CheckpointDownloader
from trimast.agent.core.effects import FindProcess, ResizeProcess, StartProcess
from trimast.agent.core.events import (
    DiskWasFull,
    OmittedFileRead,
    ProcessFrozen,
    ProcessPaused,
    ProcessStarted,
    StartFailed,
    StopReason,
)
from trimast.agent.core.limits import Isolation, bounds_of
from trimast.agent.core.tasks.task import FullDisk
from trimast.agent.environments.provider import EnvironmentProvider
from trimast.agent.launcher import messages as msg
from trimast.agent.launcher.cgroups.interface import PROCESS
from trimast.agent.launcher.messages import ResizeTask, SignalTask, StartTask, WatchTask
from trimast.agent.results.store_probe import StoreProbe
from trimast.agent.runtime.bridge import Bridges
from trimast.agent.runtime.command_line import CannotStart
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.agent.runtime.exec import ExecProcesses
from trimast.agent.runtime.gang_gate import AwaitGang, GangGate, never_wait
from trimast.agent.runtime.input_room import InputRoom
from trimast.agent.runtime.isolation import NO_ISOLATION, IsolationSettings
from trimast.agent.runtime.launch_pipeline import (
    LaunchFetcher,
    LaunchPreparerPool,
    error_event,
    revoked_event,
    started_event,
    termination_event,
)
from trimast.agent.runtime.launcher_link import IDLE_S, LauncherLink, LauncherUnusable
from trimast.agent.runtime.launcher_upgrade import LauncherUpgrade, LiveTask
from trimast.agent.runtime.loopbacks import Loopbacks
from trimast.agent.runtime.podman.client import Podman
from trimast.agent.runtime.podman.containers import RECORDS, Containers
from trimast.agent.runtime.podman.images import Images
from trimast.agent.runtime.podman.orders import PodmanOrders
from trimast.agent.runtime.podman.records import ContainerRecords
from trimast.agent.runtime.podman.settings import NO_PODMAN, PodmanRules
from trimast.agent.runtime.preparation import Admit, LaunchPreparer, Prepared, watch_order
from trimast.agent.runtime.secrets import TaskSecrets, has_secrets
from trimast.agent.runtime.terminals import Terminals
from trimast.agent.runtime.usage import TaskUsage, UsageQuery
from trimast.agent.runtime.uses.hosts import find_gateway
from trimast.agent.runtime.uses.routes import Follow, ServiceRoutes
from trimast.agent.sandbox.fetcher.fetcher import Fetcher
from trimast.agent.sandbox.sandboxes import Sandboxes, owner_of
from trimast.agent.sandbox.steps import BUILDS
from trimast.agent.sandbox.volumes import Volumes
from trimast.model.ids import JOBS, LaunchId, TaskKey
from trimast.process.background_tasks import BackgroundTasks


class HeldTask(Struct):
    """The state of a task, including the orders to resend if the launcher is replaced.

    Attributes:
        order: `StartTask` until the task runs, and `WatchTask` from then on.
        last_signal: The last order to signal the task.
        resize: The last order to change its limits.
        is_reported: The core knows that the task is running.
        has_ended: The core knows that the task has terminated, but has not recorded that yet.
        is_marked: The launcher has reported that an agent has begun to stop the task.
        freeze: What the core knows about the task's freezes.
    """

    order: StartTask | WatchTask
    last_signal: SignalTask | None = None
    resize: ResizeTask | None = None
    is_reported: bool = False
    is_paused: bool = False
    has_ended: bool = False
    is_marked: bool = False
    freeze: tuple[bool, int] = (False, 0)


log = structlog.get_logger()


class LauncherContainerizer:
    """The containerizer that runs tasks through the launcher.

    Args:
        directory: The launcher's directory.
        fetcher: If None, tasks with URIs fail.
        store_probe: If None, result stores are not tested before a start.
        volumes: If None, tasks with a persistent volume fail.
        podman: By default, tasks with an image fail.
        environments: If None, tasks get no cache, and those with an environment fail.

    Attributes:
        link: The connection to the launcher.
        upgrade: Replaces a launcher of another build.
        podman: The client for podman.
        images: The images of tasks.
        preparer_pool: The threads that create sandboxes.
        exec_processes: Runs commands in tasks.
        terminals: The terminals of tasks that have one.
        routes: Leads tasks to the services that they use.
        wants_lease: Set when the launcher may lack the lease of a task.
    """

    def __init__(
        self,
        directory: Path,
        sandboxes: Sandboxes,
        on_event: Callable[[ContainerEvent], None],
        *,
        idle_s: float = IDLE_S,
        isolation: IsolationSettings = NO_ISOLATION,
        fetcher: Fetcher | None = None,
        store_probe: StoreProbe | None = None,
        volumes: Volumes | None = None,
        podman: PodmanRules = NO_PODMAN,
        environments: EnvironmentProvider | None = None,
        admit: Admit = lambda _order: None,
        room: InputRoom | None = None,
        checkpoints: CheckpointDownloader | None = None,
        await_gang: AwaitGang = never_wait,
        follow: Follow = lambda _uses: None,
        logs: Path | None = None,
    ) -> None:
        self._environments = environments
        self._isolation = isolation
        self._sandboxes = sandboxes
        self.podman = Podman(podman)
        podman_orders = PodmanOrders(
            self.podman,
            podman,
            ContainerRecords(directory / RECORDS),
            directory,
            kind=lambda: self.link.isolation if self._has_cgroups() else PROCESS,
            root=isolation.root_for(directory),
            new_privileges=isolation.new_privileges,
        )
        self.images = Images(self.podman, podman, directory / "pulls")
        self._containers = Containers(
            self.podman,
            self.images,
            directory,
            on_event,
            end_launch=lambda run: self.kill(*run),
            start_timeout_s=podman.start_timeout_ms / 1000,
            room=room,
        )
        self._bridges = Bridges(directory, isolation.bridge_subnet, on_event)
        self.loopbacks = Loopbacks(directory / "loopbacks")
        self.terminals = Terminals(directory)
        self.local_address = ""
        """Where tasks reach this agent without TLS. It is set once the server listens."""
        self._secrets = TaskSecrets(directory)
        preparer = LaunchPreparer(
            sandboxes=sandboxes,
            isolation=isolation,
            has_cgroups=self._has_cgroups,
            for_container=podman_orders.for_container,
            for_bridge=self._bridges.order,
            terminals=self.terminals,
            secrets=self._secrets,
            volumes=volumes,
            can_close_devices=lambda: self.link.can_close_devices,
            can_mount=lambda: self.link.can_mount,
            can_mount_sandbox=lambda: self.link.can_mount_sandbox,
            local_address=lambda: self.local_address,
            for_loopback=self.loopbacks.order,
            logs=logs,
            knows_runners=lambda: not self.link.is_outdated,
            admit=admit,
            caches=None if environments is None else environments.caches,
        )
        self._cancelled: set[LaunchId] = set()
        self.preparer_pool = LaunchPreparerPool(
            preparer,
            self._on_prepared,
            owner_of_launch=sandboxes.owner_of_launch,
            is_cancelled=lambda run: run in self._cancelled,
        )
        self._on_event = on_event
        self._held: dict[LaunchId, HeldTask] = {}
        self._shortages: dict[LaunchId, msg.Shortage] = {}
        self._to_forget: list[LaunchId] = []
        self._fetches = LaunchFetcher(
            fetcher,
            sandboxes,
            self._on_fetched,
            on_event,
            store_probe=store_probe,
            environments=environments,
            room=room,
            checkpoints=checkpoints,
        )
        self._gangs = GangGate(await_gang, on_event)
        self._is_closed = False
        self.wants_lease = asyncio.Event()
        self._usage = UsageQuery()
        self.link = LauncherLink(
            directory,
            on_report=self._on_report,
            on_open=self._on_open,
            idle_s=idle_s,
            cgroups_root=isolation.root_for(directory),
        )
        self.upgrade = LauncherUpgrade(self.link, self._list_live_tasks)
        self.exec_processes = ExecProcesses(self.link.send, directory)
        self.routes = ServiceRoutes(
            directory / "forwarder",
            follow=follow,
            find_gateway=partial(find_gateway, self.podman, isolation.bridge_subnet),
            find_launcher=lambda: self.link.pid,
        )
        self._routing = BackgroundTasks()

    def _list_live_tasks(self) -> Iterator[LiveTask]:
        if self._environments is not None:
            for step in self._environments.steps.running:
                yield LiveTask(step.key.task_id, pid=0)  # A new launcher would interrupt it.
        for run, held in self._held.items():
            if held.has_ended:
                continue
            pid = 0
            if held.is_reported and isinstance(held.order, WatchTask):
                pid = held.order.pid
            yield LiveTask(
                run.key.task_id,
                pid=pid,
                sandbox="" if self._containers.has(run) else held.order.directory,
                is_stopping=held.is_marked or held.last_signal is not None,
            )

    def _has_cgroups(self) -> bool:
        return self.link.isolation != PROCESS and self._isolation.mode is not Isolation.PROCESS

    @property
    def no_isolation_reason(self) -> str:
        """The reason why resource limits are not enforced, or "" if they are."""
        if self._isolation.mode is Isolation.PROCESS:
            return "it is disabled by --isolation process"
        if self.link.isolation == PROCESS:
            return self.link.isolation_reason
        return ""

    def isolation(self) -> dict[str, str]:
        """Return the kind of isolation, with a human-readable reason if there is none."""
        reason = self.no_isolation_reason
        if reason:
            return {"kind": PROCESS, "reason": reason}
        return {"kind": self.link.isolation}

    async def open(self) -> None:
        self._containers.open()
        self._bridges.open()
        self.exec_processes.open()
        self.routes.open()
        await self.link.open()
        if self._isolation.mode is Isolation.CGROUP and self.link.isolation == PROCESS:
            # The next attempt needs a new launcher, so let this one exit.
            await self.link.close(msg.Detach())
            raise LauncherUnusable(
                f"--isolation cgroup needs cgroups, but has none: {self.link.isolation_reason};"
                " --isolation auto runs without them"
            )

    def start(self, order: StartProcess) -> None:
        if has_secrets(order):
            self._secrets.expect(LaunchId(order.key, order.fence))
        if order.needs_lease:
            self.wants_lease.set()
        self._gangs.expect(order)
        if order.options.uses:
            self._routing.start(self._route_and_prepare(order))
        else:
            self.preparer_pool.add(order)

    async def _route_and_prepare(self, order: StartProcess) -> None:
        try:
            self.preparer_pool.add(await self.routes.provide(order))
        except (CannotStart, OSError) as error:
            self._on_prepared(order, error_event(LaunchId(order.key, order.fence), error))

    def cancel_start(self, key: TaskKey, fence: int) -> None:
        run = LaunchId(key, fence)
        if self._gangs.cancel(run):
            self._fail(revoked_event(run))
            return
        if self._containers.cancel(run) or self._fetches.cancel(run):
            return
        held = self._held.get(run)
        if held is None:
            self._cancelled.add(run)
        elif isinstance(held.order, msg.StartTask):
            self.link.send(msg.CancelStart(run))

    def find(self, order: FindProcess) -> None:
        run = LaunchId(order.key, order.fence)
        directory = self._sandboxes.path(order.agent_id, order.key, order.fence)
        watch = watch_order(run, order.pid, order.start_ticks, order.boot_id, str(directory))
        self._held[run] = HeldTask(watch)
        if self._containers.has(run):
            self._containers.keep(run, owner_of(directory))
        self._bridges.keep(run)
        self._secrets.keep(run)
        self.routes.keep(run)
        if self._environments is not None and order.key.framework_id == JOBS:
            self._environments.caches.keep(run, directory)
        self.link.send(watch)

    def end_unknown(self) -> None:
        self.link.send(msg.ListTasks())
        self._containers.end_unknown()
        self._secrets.delete_unknown()
        self.routes.drop_unknown()

    def terminate(
        self,
        key: TaskKey,
        fence: int,
        *,
        reports_killed: bool,
        number: int = signal.SIGTERM,
        spares_workers: bool = False,
    ) -> None:
        run = LaunchId(key, fence)
        stop_reason = StopReason.BY_ORDER if reports_killed else StopReason.AGENT_STOPS
        self._signal(SignalTask(run, number, stop_reason, spares_workers))
        self._containers.terminate(run, signal.Signals(number), passes_shell=spares_workers)

    def kill(self, key: TaskKey, fence: int) -> None:
        self._signal(SignalTask(LaunchId(key, fence), signal.SIGKILL, ""))

    def pause(self, key: TaskKey, fence: int, *, paused: bool) -> None:
        run = LaunchId(key, fence)
        held = self._held.get(run)
        if held is None or held.has_ended:
            return
        if self._containers.is_paused_by_podman(run):
            self._containers.pause(run, paused=paused)
        else:
            self.link.send(msg.PauseTask(run, paused))

    def hold_still(self, run: LaunchId, is_still: bool) -> None:
        """Freeze or thaw a task, unless only podman could, or the launcher awaits its upgrade."""
        if not (self.link.is_outdated or self._containers.is_paused_by_podman(run)):
            self.link.send(msg.HoldStill(run, is_still))

    def renew_lease(self, until_s: float, launches: Iterable[LaunchId]) -> None:
        """Let tasks run until a time of CLOCK_BOOTTIME."""
        if self.link.holds_leases:
            self.link.send(msg.RenewLease(until_s, tuple(launches)))

    def resize(self, order: ResizeProcess) -> None:
        run = LaunchId(order.key, order.fence)
        held = self._held.get(run)
        if held is None or held.has_ended or not self._has_cgroups():
            return
        bounds = bounds_of(order.resources, order.limits, self._isolation.rules)
        held.resize = msg.ResizeTask(run, bounds)
        self.link.send(held.resize)

    def forget(self, key: TaskKey, fence: int) -> None:
        self._held.pop(LaunchId(key, fence), None)
        self._shortages.pop(LaunchId(key, fence), None)
        self._containers.forget(LaunchId(key, fence))
        self._bridges.forget(LaunchId(key, fence))
        self._gangs.forget(LaunchId(key, fence))
        self.routes.forget(LaunchId(key, fence))
        self._secrets.forget(LaunchId(key, fence))
        self.terminals.forget(LaunchId(key, fence))
        if self._environments is not None:
            self._environments.caches.release(LaunchId(key, fence))
        if not self._to_forget:
            # Send in the next event loop iteration, so that all tasks of this one share a message.
            asyncio.get_running_loop().call_soon(self._send_forget)
        self._to_forget.append(LaunchId(key, fence))

    def _send_forget(self) -> None:
        names = self._to_forget
        self._to_forget = []
        if names:
            self.link.send(msg.ForgetTasks(tuple(names)))

    def find_full_disk(self, run: LaunchId) -> FullDisk | None:
        """Return when the disk was full while a task ran, or None if it was not."""
        shortage = self._shortages.get(run)
        if shortage is None:
            return None
        until_s = shortage.since_s if shortage.is_warning else shortage.until_s or math.inf
        return FullDisk(shortage.since_s, until_s)

    def in_container(self, key: TaskKey, fence: int) -> bool:
        return self._containers.has(LaunchId(key, fence))

    async def find_main_pids(self, launched: Mapping[LaunchId, int]) -> dict[LaunchId, int]:
        """Implement `FindMainPids`."""
        return await self._containers.find_main_pids(launched)

    async def find_writable(self, run: LaunchId) -> tuple[Path, ...]:
        """Return the directories in podman's store to which a running task can write."""
        return await self._containers.find_writable(run)

    async def usage(self) -> dict[LaunchId, TaskUsage]:
        """Return the resource usage of each task with a cgroup, or {} if the launcher times out."""
        usage = await self._usage.ask(lambda: self.link.send(msg.GetUsage()))
        return {self._sandboxes.find_heir(run): used for run, used in usage.items()}

    async def close(self, *, end: bool) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        self._send_forget()
        self.exec_processes.on_launcher_lost()
        await self._gangs.close()
        await self._routing.close()
        await self._fetches.close()
        if self._environments is not None:
            await self._environments.close()
        await self.preparer_pool.close()
        if end:
            await self.link.close(msg.Shutdown())
        else:
            await self.link.close(msg.Detach())
        await self._containers.close(end=end)
        await self._bridges.close(end=end)
        await self.routes.close(end=end)
        if end:
            self._secrets.delete_all()

    def _signal(self, order: SignalTask) -> None:
        held = self._held.get(order.launch)
        if held is None or held.has_ended:
            return
        held.last_signal = order
        self.link.send(order)

    # Starting tasks.

    def _on_prepared(self, order: StartProcess, outcome: Prepared | StartFailed) -> None:
        run = LaunchId(order.key, order.fence)
        if isinstance(outcome, StartFailed):
            self._fail(outcome)
        elif run in self._cancelled:
            self._fail(revoked_event(run))
        elif self._fetches.has_work(order):
            self._fetches.begin(order, outcome)
        else:
            self._provide_container(run, outcome)
        self._cancelled.discard(run)

    def _on_fetched(self, run: LaunchId, prepared: Prepared, failure: StartFailed | None) -> None:
        if self._is_closed:
            return
        if failure is not None:
            self._fail(failure)
        else:
            self._provide_container(run, prepared)

    def _provide_container(self, run: LaunchId, prepared: Prepared) -> None:
        start, container = prepared
        if container is None:
            self._gangs.pass_through(run, partial(self._send_start, start))
            return

        def on_ready(podman_start: msg.StartTask) -> None:
            if run in self._cancelled:
                on_failed(revoked_event(run))
            elif not self._is_closed:
                self._gangs.pass_through(run, partial(self._send_start, podman_start))

        def on_failed(failure: StartFailed) -> None:
            self._cancelled.discard(run)
            if not self._is_closed:
                self._fail(failure)

        self._containers.prepare(start, container, on_ready, on_failed)

    def _send_start(self, start: msg.StartTask) -> None:
        self._held[start.launch] = HeldTask(start)
        self.link.send(start)

    def _fail(self, event: StartFailed) -> None:
        self._secrets.forget(LaunchId(event.key, event.fence))
        self._on_event(event)

    # Events from the launcher.

    def _on_open(self, is_reconnect: bool) -> None:
        """Resend all orders to a new launcher, which starts nothing twice; see `StartTask`."""
        self.wants_lease.set()
        if not is_reconnect:
            return  # The core is about to call `find` for each task.
        self.exec_processes.on_launcher_lost()
        if self._environments is not None:
            self._environments.steps.interrupt_all()
        for held in self._held.values():
            if not held.has_ended:
                self.link.send(held.order)
                for order in (held.resize, held.last_signal):
                    if order is not None:
                        self.link.send(order)
        self.end_unknown()

    def _on_report(self, report: msg.Report) -> None:
        if self._is_closed:
            return
        match report:
            case msg.TaskReport():
                self._on_task_report(report)
            case msg.ShortageReport():
                self._shortages[report.launch] = report.shortage
            case msg.TaskList():
                self._end_unknown(report)
            case msg.UsageReport():
                self._usage.on_report(report)
            case msg.ExecReport():
                self.exec_processes.on_report(report)
            case _:
                pass

    def _on_task_report(self, report: msg.TaskReport) -> None:
        run = report.launch
        if run.key.framework_id == BUILDS and self._environments is not None:
            self._environments.steps.on_report(report)
            return
        held = self._held.get(run)
        if held is None and self._bridges.has_unknown:
            self.end_unknown()  # An unknown task on the bridge may have terminated.
        if held is None or held.has_ended:
            return
        held.is_marked = bool(report.mark)
        is_running = report.phase is msg.LaunchPhase.RUNNING
        if is_running and report.lease is not None:
            self._submit_freeze(run, held, report.lease)
        if not held.is_reported and (is_running or report.phase is msg.LaunchPhase.ENDED):
            held.is_reported = True
            if is_running:
                identity = (report.pid, report.start_ticks, report.boot_id)
                held.order = watch_order(run, *identity, held.order.directory)
            self._submit(run, started_event(run, report))
        # Otherwise a stop would have podman resume a container that has lost its lease.
        is_own_pause = is_running and not self._containers.is_paused_by_podman(run)
        if is_own_pause and report.paused != held.is_paused:
            held.is_paused = report.paused
            self._submit(run, ProcessPaused(*run, held.is_paused))
        if not is_running:
            held.has_ended = True
            self._submit_end(run, held, report)

    def _submit_freeze(self, run: LaunchId, held: HeldTask, lease: msg.Lease) -> None:
        freeze = (lease.frozen_since_s is not None, round(lease.frozen_s * 1000))
        if freeze != held.freeze:
            held.freeze = freeze
            self._on_event(ProcessFrozen(*run, *freeze))

    def _submit_end(self, run: LaunchId, held: HeldTask, report: msg.TaskReport) -> None:
        end = termination_event(run, report, held.order.directory, self._secrets)
        if full_disk := self.find_full_disk(run):
            self._on_event(DiskWasFull(*run, full_disk))
        if read := report.placeholder_read:
            self._on_event(OmittedFileRead(*run, read))
        self._containers.set_exit_time(run, report.totals.exited_s)
        if held.is_reported or not report.pid:
            self._submit(run, end)
            return
        self._submit(run, end, started_event(run, report))

    def _submit(
        self, run: LaunchId, event: ContainerEvent, unreported: ProcessStarted | None = None
    ) -> None:
        """Route an event to the component that manages the task.

        Args:
            unreported: The start of a task whose termination is the first event that the agent
                sees.
        """
        if self._containers.has(run):
            self._containers.on_podman_event(run, event, unreported)
        elif self._bridges.has(run):
            self._bridges.on_event(run, event)
        else:
            self._on_event(event)

    def _is_known(self, run: LaunchId) -> bool:
        is_step = self._environments is not None and self._environments.steps.has(run)
        return is_step or run in self._held

    def _end_unknown(self, tasks: msg.TaskList) -> None:
        """Kill and forget tasks of the launcher that this agent does not know."""
        self._bridges.end_unknown(tasks.live)
        done = tuple(name for name in tasks.done if not self._is_known(name))
        if done:
            self.link.send(msg.ForgetTasks(done))
        for run in tasks.live:
            if not self._is_known(run):
                log.warning("unknown_task_killed", **run.key._asdict(), fence=run.fence)
                self.link.send(msg.SignalTask(run, signal.SIGKILL, ""))
