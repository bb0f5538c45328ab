"""Assembles an agent from its components and runs it until it is asked to stop."""

import asyncio
from collections.abc import Callable
from random import Random
from typing import Final

import structlog
from msgspec.structs import replace

from trimast.agent.assembly.context import Context
from trimast.agent.assembly.execution import Execution
from trimast.agent.assembly.http_servers import HttpServers
from trimast.agent.assembly.storage import Storage
from trimast.agent.auth.guard import AgentAccess
from trimast.agent.checkpoints.copier import CopierContext, Copiers
from trimast.agent.config import CLEANUP, AgentConfig
from trimast.agent.core import events as ev
from trimast.agent.core.connection import describe_agent
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import AgentEffect
from trimast.agent.core.failures import split_suspect_order, tasks_of
from trimast.agent.core.shutdown import COPY_EXIT_CODE
from trimast.agent.core.tasks.sandbox_lookup import sandboxes_in_use
from trimast.agent.core.write_ahead import records_of
from trimast.agent.disk.free_space import find_floor, find_reserve
from trimast.agent.launcher.messages import Order
from trimast.agent.migrations import delete_obsolete_files, move_checkpoints
from trimast.agent.runtime.bridge import validate_bridge_support
from trimast.agent.runtime.gpu_drivers import prepare_gpus
from trimast.agent.runtime.gpu_monitor import GpuWatch
from trimast.agent.runtime.isolation import can_unshare
from trimast.agent.runtime.launcher_link import LauncherUnusable, check_running_launcher
from trimast.agent.runtime.lease_renewal import keep_renewing
from trimast.agent.sandbox.disk_usage import DiskLimits
from trimast.agent.sandbox.log_links import keep_unlinking
from trimast.agent.server import machine
from trimast.agent.server.core_failure import FailureHistory, restart_process
from trimast.agent.server.effects import EffectPerformer
from trimast.agent.server.health_check import HealthCheck
from trimast.agent.server.job_metrics import JobMetrics
from trimast.agent.server.journal import JournalUnusable, JournalWriter
from trimast.agent.server.machine_usage import MachineMeter
from trimast.agent.server.master_link import LinkEvent, MasterLink
from trimast.agent.server.metrics import AgentMetrics
from trimast.agent.server.pongs import PongFiller
from trimast.agent.server.self_tests import list_components
from trimast.agent.server.signals import stop_on_signals
from trimast.agent.server.stall_monitor import StallMonitor
from trimast.agent.server.standby_notice import StandbyNotice
from trimast.agent.server.startup import RealStamps, ReconfigurationRefused, restore, wants_gpus
from trimast.agent.server.starvation import StarvationMonitor
from trimast.agent.server.work_dir import WorkDir, WorkDirUnusable, open_work_dir
from trimast.auth.identity_directory import TlsFilesRefused
from trimast.auth.principal import current_user
from trimast.model.addresses import join_host_port, local_host
from trimast.model.agent_link import MachineReport
from trimast.net.errors import CannotListen
from trimast.net.grpc.leader_finder import LeaderFinder
from trimast.net.server.metrics import new_registry
from trimast.process.background_tasks import BackgroundTasks
from trimast.process.clock import monotonic_ms
from trimast.process.core_runner import CoreRunner
from trimast.process.event_loop import LoopWatch
from trimast.process.fair_threads import share_default_threads
from trimast.process.fatal import abort_after_failure, make_failed_asserts_fatal
from trimast.process.mounts import has_shared_mounts
from trimast.process.readiness import SystemdNotify, write_ready_file

log = structlog.get_logger()

LOOP_WATCH_S: Final = 0.5
CANNOT_START: Final = 1


async def run_agent(config: AgentConfig) -> int:
    """Run the agent until it stops, and return its exit code."""
    loop = asyncio.get_running_loop()
    make_failed_asserts_fatal(loop)
    share_default_threads(current_user)
    try:
        work_dir = open_work_dir(config.work_dir)
        floor = find_floor(work_dir.path, find_reserve(config.disk_reserve_bytes))
        await check_running_launcher(work_dir.launcher, floor)
        if config.join:
            from trimast.agent.server.join import join_if_new  # See `agent/auth/guard.py`.

            await join_if_new(config, work_dir.journal)
        agent = RunningAgent(config, work_dir, after_failure=restart_process)
        # Install the handlers first: a stop signal may arrive as soon as the agent is ready.
        stop_on_signals(agent, config)
        await agent.start()
    except (
        WorkDirUnusable,
        JournalUnusable,
        ReconfigurationRefused,
        LauncherUnusable,
        CannotListen,
        TlsFilesRefused,
        OSError,
    ) as error:
        log.error("agent_cannot_start", reason=str(error))
        return CANNOT_START
    exit_code = await agent.ended
    await agent.close()
    return exit_code


class RunningAgent:
    """An agent: its core, its event sources, and the components that perform its effects.

    The constructor raises JournalUnusable, ReconfigurationRefused or OSError.

    Args:
        after_failure: Called after an exception in the core, with the event that caused it.

    Attributes:
        ended: Resolves to the exit code when the agent should exit.
    """

    def __init__(
        self,
        config: AgentConfig,
        work_dir: WorkDir,
        *,
        after_failure: Callable[[ev.AgentEvent, Exception], None] = abort_after_failure,
    ) -> None:
        self._config = config
        self._work_dir = work_dir
        self._background_tasks = BackgroundTasks()
        self._is_closing = False
        self._is_stop_expected = False
        self.ended: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._after_failure = after_failure
        self._failures = FailureHistory(work_dir.failures)
        # This comes before the GPUs are counted.
        self._gpu_problem = prepare_gpus() if wants_gpus(config) else ""
        stamps = RealStamps()
        self._state, self._first_effects = restore(config, work_dir, self._failures.tasks, stamps)

        registry = new_registry()
        self._metrics = AgentMetrics(registry, self._state)
        random = Random()
        self._access = AgentAccess(config, work_dir.path / "meta")
        self._state.record_accounts(self._access.accounts().values())
        finder = LeaderFinder(
            config.masters,
            random=random,
            allow_users=config.allow_users,
            identity=self._access.identity,
            is_revoked=self._access.is_revoked_master,
        )
        self._starvation = StarvationMonitor(self._state)
        pongs = PongFiller(
            lambda: self._storage.sampler.sample(
                self._starvation.starved, self._copiers.find_problem
            ),
            self._report_machine,
        )
        self._notice = StandbyNotice(
            describe=lambda: describe_agent(self._state),
            oldest_report=lambda: next(iter(self._state.by_uuid), None),
        )
        self._link = MasterLink(
            finder,
            random=random,
            submit=self._on_link_event,
            notice=self._notice,
            fill_pong=pongs.fill,
            cluster_uuid=lambda: self._state.cluster_uuid,
            on_rejected=self._on_rejected,
        )
        self._gpus = GpuWatch(self._state.rules.gpus, config.gpu_check_ms, self.submit)
        self._health_check = HealthCheck(config.health_check, self.submit)
        self._state.health_error = self._health_check.error
        self._meter = MachineMeter(work_dir.path, lambda: self._gpus.used)
        registry.register(self._meter)
        disk_limits = DiskLimits(config.enforce_container_disk_quota, config.sandbox_bytes_max)

        # Each step uses components that the steps before it have created.
        context = Context(
            config=config,
            work_dir=work_dir,
            state=self._state,
            access=self._access,
            finder=finder,
            link=self._link,
            registry=registry,
            metrics=self._metrics,
            disk_limits=disk_limits,
            submit=self.submit,
        )
        self._storage: Storage = Storage(
            context, self._send_to_launcher, lambda: self._execution.disk.find_room()
        )
        self._execution: Execution = Execution(context, self._storage, self._on_container_event)
        self._job_metrics = JobMetrics(
            self._state, self._storage.sandboxes.current_owner_of_launch, lambda: self._gpus.usage
        )
        registry.register(self._job_metrics)
        self._copiers: Copiers = Copiers(
            CopierContext(
                state=self._state,
                builder=self._storage.checkpoints.builder,
                sandboxes=self._storage.sandboxes,
                join_round=self._link.join_round,
                find_limit=disk_limits.granted_to,
                find_full_disk=self._execution.containerizer.find_full_disk,
                hold_still=self._execution.containerizer.hold_still,
            )
        )
        self._assemble_core(stamps, disk_limits)
        self._servers = HttpServers(context, self._storage, self._execution, self._gpus)
        self._loop_watch = LoopWatch(registry, period_s=LOOP_WATCH_S)
        self._systemd = SystemdNotify()

    def _send_to_launcher(self, order: Order) -> None:
        self._execution.containerizer.link.send(order)

    def _assemble_core(self, stamps: RealStamps, disk_limits: DiskLimits) -> None:
        """Create the journal, and connect the core to the components that perform its effects."""
        self._journal = JournalWriter(
            self._work_dir.journal,
            bytes_max=self._config.journal_bytes_max,
            all_records=lambda: records_of(self._state),
            on_written=self._on_written,
        )
        components = list_components(
            self._work_dir,
            self._journal,
            self._execution.containerizer,
            self._storage.disk_space.is_short,
        )
        self._stall_monitor = StallMonitor(components, self.submit)
        self._performer = EffectPerformer(
            self._state,
            link=self._link,
            journal=self._journal,
            checkpoints=self._storage.checkpoints,
            containerizer=self._execution.containerizer,
            sandboxes=self._storage.sandboxes,
            metrics=self._metrics,
            job_metrics=self._job_metrics,
            executors=self._execution.executors,
            prober=self._execution.prober,
            uploader=self._execution.uploader,
            manifests=self._execution.manifests,
            holder=self._storage.holder,
            settler=self._execution.settler,
            seal=self._storage.seal,
            disk_limits=disk_limits,
            volumes=self._execution.volumes,
            routes=self._execution.containerizer.routes,
            access=self._access,
            on_admitted=lambda distrusted: self._write_ready_file(distrusted, is_registered=True),
            on_end=lambda code: self._storage.checkpoints.call_after_handoff(
                lambda: self.end(code)
            ),
        )
        self._runner = CoreRunner[ev.AgentEvent, AgentEffect](
            Agent(self._state, stamps),
            perform=self._performer.perform,
            now_ms=monotonic_ms,
            deadline_passed=ev.DeadlinePassed(),
            failed=self._on_core_failed,
        )

    @property
    def http_address(self) -> str:
        return self._servers.main.address

    async def start(self) -> None:
        """Start all components, or raise CannotListen, LauncherUnusable or OSError."""
        await self._gpus.begin()
        # Before that, a peer would be told that the checkpoints are lost.
        move_checkpoints(self._work_dir.path, self._storage.store)
        self._storage.store.open()
        await self._servers.main.start()
        if self._servers.for_executors is not self._servers.main:
            await self._servers.for_executors.start()
        self._storage.fetcher.open()
        self._storage.caches.open()
        self._execution.volumes.open()
        await self._execution.containerizer.open()
        self._state.info = replace(self._state.info, http_port=self._servers.main.port)
        await asyncio.to_thread(delete_obsolete_files, self._work_dir.path)
        self._state.address = machine.address(self._config.http_host, self._config.hostname)
        loopbacks = self._execution.containerizer.loopbacks
        await asyncio.to_thread(loopbacks.open, self._state.address, can_unshare=can_unshare())
        held = list(sandboxes_in_use(self._state))
        self._state.endpoint = join_host_port(
            local_host(self._servers.for_executors.host), self._servers.for_executors.port
        )
        self._execution.containerizer.local_address = self._state.endpoint
        self._execution.containerizer.routes.address = self._state.address
        for effect in self._first_effects:
            self._performer.perform(effect)
        self._execution.containerizer.end_unknown()
        self._background_tasks.start(self._execution.containerizer.upgrade.run())
        self._background_tasks.start(
            keep_renewing(self._state, self._execution.containerizer, self._link.renew_lease)
        )
        self._background_tasks.start(keep_unlinking(self._work_dir.logs, self._state.tasks.keys))
        self._background_tasks.start(self._health_check.keep_checking())
        self._background_tasks.start(self._storage.disk_space.run_checks())
        self._background_tasks.start(self._stall_monitor.run())
        self._background_tasks.start(self._gpus.keep_checking())
        self._background_tasks.start(self._meter.keep_measuring())
        self._background_tasks.start(
            self._starvation.keep_examining(
                lambda: self._meter.usage, self._execution.containerizer.find_main_pids
            )
        )
        self._background_tasks.start(self._execution.disk.run(held))
        self._background_tasks.start(self._execution.containerizer.images.keep_collecting())
        self._background_tasks.start(self._storage.recover())
        self._background_tasks.start(self._storage.cache_collector.keep_collecting())
        self._background_tasks.start(self._storage.collector.keep_collecting_checkpoints())
        self._background_tasks.start(self._copiers.keep_copying())
        self._background_tasks.start(self._storage.logs.keep_rotating())
        self._background_tasks.start(
            self._execution.usage.keep_sampling(
                self._execution.containerizer.usage, self._job_metrics.take
            )
        )
        self._background_tasks.start(
            self._storage.sampler.keep_measuring(
                self._execution.containerizer.usage,
                self._execution.has_cgroups,
                self._execution.containerizer.find_main_pids,
            )
        )
        if self._access.identity is not None:
            from trimast.net.client.renewal import keep_renewed  # See `agent/auth/guard.py`.

            self._background_tasks.start(keep_renewed(self._access.identity))
        log.info(
            "agent_started",
            agent_id=self._state.agent_id,
            http=self.http_address,
            resources=str(self._state.info.resources),
            launcher=self._execution.containerizer.link.pid,
            isolation=self._execution.containerizer.link.isolation,
            bridge=validate_bridge_support() or "yes",
            tasks_held=len(self._state.tasks),
        )
        if self._execution.containerizer.no_isolation_reason:
            log.warning(
                "tasks_not_isolated", reason=self._execution.containerizer.no_isolation_reason
            )
        if self._config.recover == CLEANUP:
            self.submit(ev.StopRequested(end_tasks=True))
        self._write_ready_file(is_registered=False)
        self._systemd.ready()

    def submit(self, event: ev.AgentEvent) -> None:
        """Pass an event to the core, or drop it if the agent is closing.

        Dropping is safe because a restarted agent recovers from its journal.
        """
        if not self._is_closing:
            self._runner.submit(event)
            self._notice.review_soon()

    def end(self, exit_code: int) -> None:
        """Exit immediately, without waiting for tasks or reports."""
        if exit_code == COPY_EXIT_CODE:
            self._write_ready_file(is_registered=False, is_copy=True)
        if not self.ended.done():
            self.ended.set_result(exit_code)

    async def close(self) -> None:
        self._is_closing = True
        self._systemd.stopping()
        self._loop_watch.stop()
        self._systemd.stop()
        self._runner.stop()
        self._background_tasks.cancel()
        self._execution.disk.close()
        stopping = self._state.stopping
        if stopping is not None and not stopping.end_tasks:
            await self._link.say_goodbye()
        await self._link.stop()
        await self._execution.containerizer.close(end=stopping is not None and stopping.end_tasks)
        self._execution.settler.close()
        self._execution.uploader.close()
        await self._storage.checkpoints.close()
        await self._storage.holder.close()
        await self._execution.manifests.close()
        await self._storage.sealer.close()
        await self._storage.fetcher.close()
        self._execution.volumes.close()
        await self._journal.close()
        await self._execution.prober.close()
        self._execution.executors.close()
        await self._servers.main.stop()
        if self._servers.for_executors is not self._servers.main:
            await self._servers.for_executors.stop()
        self._work_dir.close()

    def _report_machine(self) -> MachineReport:
        containerizer = self._execution.containerizer
        problems = (self._gpu_problem, containerizer.podman.problem, containerizer.upgrade.problem)
        return MachineReport(
            usage=self._meter.usage,
            no_limits_reason=containerizer.no_isolation_reason,
            starved_jobs=self._starvation.jobs,
            disk=self._execution.disk.report,
            setup_problems=tuple(filter(None, problems)),
            has_shared_mounts=has_shared_mounts(),
            no_loopback_reason=containerizer.loopbacks.problem,
        )

    def _on_core_failed(self, event: ev.AgentEvent, error: Exception) -> None:
        may_start_again = self._failures.add(tasks_of(event, self._state))
        is_stopping = isinstance(event, ev.StopRequested) or self._state.stopping is not None
        if may_start_again and not is_stopping:
            self._after_failure(event, error)
        else:
            abort_after_failure(event, error)

    def expect_stop(self) -> None:
        """Warn the core of a stop before it sees another exit. Safe in a signal handler."""
        self._is_stop_expected = True
        self.ended.get_loop().call_soon_threadsafe(self._submit_stop_warning)

    def _submit_stop_warning(self) -> None:
        if self._is_stop_expected:
            self._is_stop_expected = False
            self.submit(ev.StopExpected())

    def _on_container_event(self, event: ev.AgentEvent) -> None:
        self._submit_stop_warning()
        self.submit(event)

    def _on_link_event(self, event: LinkEvent) -> None:
        if not isinstance(event, ev.OrderReceived):
            self.submit(event)
            return
        order: ev.Order | None = event.order
        if isinstance(order, ev.UnreadableOrder):
            order = order.rest
        if isinstance(order, ev.RunTasks):
            self._access.record_owners(order.tasks)
            # The disk may have filled up since the last check.
            self._storage.disk_space.check()
            self._execution.disk.wake()
        for part in split_suspect_order(event.order, self._failures.suspects):
            self.submit(replace(event, order=part))

    def _on_written(self, batch_id: int, took_s: float) -> None:
        self._metrics.fsync.observe(took_s)
        self.submit(ev.RecordsWritten(batch_id))

    def _on_rejected(self, reason: str) -> None:
        if not self.ended.done():  # The ready file of a refused copy must keep saying so.
            self._write_ready_file(is_registered=False, rejection=reason)

    def _write_ready_file(
        self,
        distrusted: str = "",
        *,
        is_registered: bool,
        is_copy: bool = False,
        rejection: str = "",
    ) -> None:
        path = self._config.ready_file
        if path is None:
            return
        try:
            write_ready_file(
                path,
                id=self._state.agent_id,
                http=self.http_address,
                registered=is_registered,
                distrusted=distrusted,
                copy=is_copy,
                rejection=rejection,
            )
        except OSError as error:
            log.error("ready_file_not_written", path=str(path), error=str(error))
