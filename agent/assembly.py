"""Assembles an agent from its components and runs it until it is asked to stop."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Final

import structlog
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from trimast.agent.auth.guard import AgentAccess
from trimast.agent.checkpoints.retention import CheckpointRetention
from trimast.agent.checkpoints.service import CheckpointService
from trimast.agent.checkpoints.storage import CheckpointStorage
from trimast.agent.config import CLEANUP, AgentConfig
from trimast.agent.core import events as ev
from trimast.agent.core.connection import describe_agent
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import AgentEffect
from trimast.agent.core.failures import split_suspect_order, tasks_of
from trimast.agent.core.shutdown import COPY_EXIT_CODE
from trimast.agent.core.tasks.sandbox_lookup import host_of_task, sandboxes_in_use
from trimast.agent.core.tasks.task import Task
from trimast.agent.core.write_ahead import records_of
from trimast.agent.disk.controller import DiskController
from trimast.agent.disk.finished import FinishedSandboxes
from trimast.agent.disk.free_space import DiskSpaceMonitor, find_floor, find_reserve
from trimast.agent.disk.policy import Limits
from trimast.agent.disk.usage import Sources
from trimast.agent.environments.builds import build_rules
from trimast.agent.environments.caches import UserCaches
from trimast.agent.environments.eviction import CacheCollector
from trimast.agent.environments.provider import EnvironmentProvider
from trimast.agent.launcher.messages import Order
from trimast.agent.mesos.executor_streams import ExecutorStreams
from trimast.agent.results.manifests import ManifestWriter
from trimast.agent.results.store_probe import StoreProbe
from trimast.agent.results.uploader import Uploader
from trimast.agent.runtime.accounts import ClusterAccounts
from trimast.agent.runtime.bridge import validate_bridge_support
from trimast.agent.runtime.gpu_monitor import GpuWatch
from trimast.agent.runtime.input_room import InputRoom
from trimast.agent.runtime.isolation import isolation_settings
from trimast.agent.runtime.launcher_containerizer import LauncherContainerizer
from trimast.agent.runtime.launcher_link import LauncherUnusable, check_running_launcher
from trimast.agent.runtime.podman.settings import podman_rules
from trimast.agent.runtime.prober import Prober
from trimast.agent.sandbox.checksums import Checksums
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.disk_usage import DiskLimits
from trimast.agent.sandbox.fetcher.fetcher import Fetcher
from trimast.agent.sandbox.fetcher.metrics import FetchMetrics
from trimast.agent.sandbox.fetcher.settings import fetch_rules
from trimast.agent.sandbox.log_rotation import LogRotation
from trimast.agent.sandbox.output_routes import wait_for_recovery
from trimast.agent.sandbox.result_checker import ResultChecker
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.sandbox.steps import StepRunner
from trimast.agent.sandbox.volumes import Volumes
from trimast.agent.server import machine
from trimast.agent.server.core_failure import FailureHistory, restart_process
from trimast.agent.server.effects import EffectPerformer
from trimast.agent.server.journal import JournalUnusable, JournalWriter
from trimast.agent.server.machine_usage import MachineMeter
from trimast.agent.server.master_link import LinkEvent, MasterLink
from trimast.agent.server.metrics import AgentMetrics, LauncherMetrics, UsageMetrics
from trimast.agent.server.pongs import PongFiller
from trimast.agent.server.routes import add_routes
from trimast.agent.server.self_tests import list_components
from trimast.agent.server.signals import stop_on_signals
from trimast.agent.server.stall_monitor import StallMonitor
from trimast.agent.server.standby_notice import StandbyNotice
from trimast.agent.server.startup import RealStamps, ReconfigurationRefused, restore
from trimast.agent.server.starvation import StarvationMonitor
from trimast.agent.server.task_sampler import TaskSampler
from trimast.agent.server.work_dir import WorkDir, WorkDirUnusable, open_work_dir
from trimast.auth.identity_directory import TlsFilesRefused
from trimast.auth.principal import current_user
from trimast.model.addresses import join_host_port, local_host
from trimast.model.agent_link import MachineReport
from trimast.model.ids import JOBS
from trimast.net.content import ContentReader
from trimast.net.errors import CannotListen
from trimast.net.http_server import HttpServer, add_recent_log_route, new_application
from trimast.net.leader_finder import LeaderFinder
from trimast.net.metrics import add_metrics_route, new_registry
from trimast.net.open_files import http_connections_max
from trimast.process.clock import monotonic_ms
from trimast.process.core_runner import CoreRunner
from trimast.process.event_loop import LoopWatch
from trimast.process.fair_threads import share_default_threads
from trimast.process.fatal import (
    abort_after_failure,
    make_failed_asserts_fatal,
    start_critical_task,
)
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
        self._is_closing = False
        self._is_stop_expected = False
        self.ended: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._after_failure = after_failure
        self._failures = FailureHistory(work_dir.failures)
        stamps = RealStamps()
        self._state, self._first_effects = restore(config, work_dir, self._failures.tasks, stamps)

        registry = new_registry()
        self._metrics = AgentMetrics(registry, self._state)
        random = Random()
        self._access = AgentAccess(config, work_dir.path / "meta")
        finder = LeaderFinder(
            config.masters,
            random=random,
            allow_users=config.allow_users,
            identity=self._access.identity,
            is_revoked=self._access.is_revoked_master,
        )
        self._starvation = StarvationMonitor(self._state)
        pongs = PongFiller(
            lambda: self._sampler.sample(self._starvation.starved), self._report_machine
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
        self._meter = MachineMeter(work_dir.path, lambda: self._gpus.used)
        registry.register(self._meter)
        disk_limits = DiskLimits(config.enforce_container_disk_quota, config.sandbox_bytes_max)

        # Each step uses components that the steps before it have created.
        self._assemble_sandboxes(registry, finder)
        self._assemble_checkpoints()
        self._assemble_runtime(registry, disk_limits)
        self._assemble_core(stamps, disk_limits)
        self._assemble_http_servers(registry, finder)
        self._loop_watch = LoopWatch(registry, period_s=LOOP_WATCH_S)
        self._systemd = SystemdNotify()

    def _assemble_sandboxes(self, registry: CollectorRegistry, finder: LeaderFinder) -> None:
        """Create the components that fill, measure and delete sandboxes."""
        config = self._config
        work_dir = self._work_dir
        self._disk_space = DiskSpaceMonitor(
            work_dir.path,
            reserve_bytes=config.disk_reserve_bytes,
            on_change=self.submit,
            registry=registry,
        )
        running: set[Path] = set()
        self._sandboxes = Sandboxes(
            work_dir.sandboxes,
            needs_recovery=True,
            owner_of=self._access.owner_of_launch,
            host_of=lambda key, fence: host_of_task(self._state, key, fence),
            on_found=lambda paths: self._checksums.recover(paths, running),
            find_handover=self._access.find_handover,
        )
        live_tasks = (task for task in self._state.tasks.values() if task.is_live)
        running.update(map(self._sandbox_of, live_tasks))
        self._sampler: TaskSampler = TaskSampler(self._state, self._sandboxes)
        self._logs = LogRotation(
            self._sandboxes,
            bytes_max=config.log_bytes_max,
            files_max=config.log_files_max,
            registry=registry,
        )
        content = ContentReader(
            lambda: {address: finder.channel(address) for address in finder.addresses}
        )
        self._steps = StepRunner(self._send_to_launcher)
        self._fetcher = Fetcher(
            work_dir.fetcher,
            fetch_rules(config),
            FetchMetrics(registry),
            content.read,
            run_step=self._steps.run,
            identity=self._access.identity,
        )
        self._caches = UserCaches(work_dir.caches, self._state.incarnation.id)
        self._cache_collector = CacheCollector(
            self._caches,
            registry,
            bytes_max=config.user_cache_bytes_max,
        )
        self._reserve = find_reserve(config.disk_reserve_bytes)
        self._finished = FinishedSandboxes(self._sandboxes, self._link.find_running, registry)
        self._checksums: Checksums = Checksums(
            work_dir.sandboxes,
            self._state.incarnation.id,
            self._logs.lock,
            log_bytes_max=config.log_bytes_max,
        )
        self._result_checker = ResultChecker(
            self._sandboxes, self._checksums, self._finished.deletions.explain
        )

    def _assemble_checkpoints(self) -> None:
        # The agent accepts tasks again only with twice its reserve.
        storage = CheckpointStorage(self._work_dir.checkpoints, 2 * self._reserve.bytes)
        retention = CheckpointRetention(
            self._state,
            storage,
            self._link.find_checkpoints,
            sandboxes=self._sandboxes,
            checksums=self._checksums,
            on_resized=self._finished.measure_again,
        )
        self._checkpoints = CheckpointService(
            self._state,
            storage,
            retention,
            access=self._access,
            stores=self._config.store_urls,
            submit=self.submit,
            send=self._link.send,
        )

    def _send_to_launcher(self, order: Order) -> None:
        self._containerizer.link.send(order)

    def _assemble_runtime(self, registry: CollectorRegistry, disk_limits: DiskLimits) -> None:
        """Create the components that run tasks, probe them and upload their results."""
        config = self._config
        work_dir = self._work_dir
        accounts = ClusterAccounts(work_dir.path / "meta", self._access.accounts)
        self._volumes = Volumes(
            work_dir.volumes, self.submit, accounts.find_former_uids, config.client_image_uids
        )
        environments = EnvironmentProvider(
            self._caches,
            build_rules(config, self._state.info.hostname),
            self._fetcher,
            registry,
            steps=self._steps,
        )
        self._inputs = InputRoom()
        self._containerizer: LauncherContainerizer = LauncherContainerizer(
            work_dir.launcher,
            self._sandboxes,
            self._on_container_event,
            isolation=isolation_settings(config, work_dir.path / "meta", accounts),
            fetcher=self._fetcher,
            store_probe=StoreProbe(config.store_urls, self._access.find_login),
            volumes=self._volumes,
            podman=podman_rules(config),
            environments=environments,
            admit=lambda order: self._disk.admit(order),
            room=self._inputs,
            checkpoints=self._checkpoints.downloader,
        )
        self._containerizer.link.watch_disk(find_floor(work_dir.path, self._reserve))
        self._assemble_disk(registry, disk_limits)
        registry.register(LauncherMetrics(self._containerizer.link))
        self._usage = UsageMetrics(self._has_cgroups)
        registry.register(self._usage)
        self._executors = ExecutorStreams()
        exec_processes = self._containerizer.exec_processes
        self._prober = Prober(
            self._sandboxes, exec_processes, self.submit, self._metrics.count_probe
        )
        self._manifests = ManifestWriter(config.store_urls)
        self._uploader = Uploader(
            self.submit,
            on_delay=self.submit,
            stores=config.store_urls,
            timeout_ms=config.upload_timeout_ms,
            rotation=self._logs.lock,
            registry=registry,
        )

    def _assemble_disk(self, registry: CollectorRegistry, disk_limits: DiskLimits) -> None:
        config = self._config
        sources = Sources(
            state=self._state,
            sandboxes=self._sandboxes,
            volumes=self._volumes,
            caches=self._caches,
            shrink_cache=self._cache_collector.shrink,
            find_layers=self._containerizer.find_writable,
            measure_images=self._containerizer.images.collector.measure,
            free_images=self._containerizer.images.free_unused,
            list_downloads=self._fetcher.list_cached,
            shrink_downloads=self._fetcher.shrink_cache,
            list_checkpoints=self._checkpoints.retention.list_sizes,
        )
        limits = Limits(
            kept_max=config.sandboxes_max,
            age_max_ms=config.sandbox_age_max_ms,
            headroom=config.gc_disk_headroom,
            reserve=self._reserve,
            capacity=Size(),
        )
        self._disk: DiskController = DiskController(
            self._work_dir.path,
            sources,
            self._finished,
            self.submit,
            limits=limits,
            task_limits=disk_limits,
            every_ms=config.container_disk_watch_interval_ms,
            inputs=self._inputs,
            registry=registry,
        )

    def _assemble_core(self, stamps: RealStamps, disk_limits: DiskLimits) -> None:
        """Create the journal, and connect the core to the components that perform its effects."""
        self._journal = JournalWriter(
            self._work_dir.journal,
            bytes_max=self._config.journal_bytes_max,
            all_records=lambda: records_of(self._state),
            on_written=self._on_written,
        )
        components = list_components(
            self._work_dir, self._journal, self._containerizer, self._disk_space.is_short
        )
        self._stall_monitor = StallMonitor(components, self.submit)
        self._performer = EffectPerformer(
            self._state,
            link=self._link,
            journal=self._journal,
            checkpoints=self._checkpoints,
            containerizer=self._containerizer,
            sandboxes=self._sandboxes,
            metrics=self._metrics,
            executors=self._executors,
            prober=self._prober,
            uploader=self._uploader,
            manifests=self._manifests,
            result_checker=self._result_checker,
            disk_limits=disk_limits,
            volumes=self._volumes,
            access=self._access,
            on_admitted=lambda distrusted: self._write_ready_file(distrusted, is_registered=True),
            on_end=lambda code: self._checkpoints.call_after_handoff(lambda: self.end(code)),
        )
        self._runner = CoreRunner[ev.AgentEvent, AgentEffect](
            Agent(self._state, stamps),
            perform=self._performer.perform,
            now_ms=monotonic_ms,
            deadline_passed=ev.DeadlinePassed(),
            failed=self._on_core_failed,
        )

    def _assemble_http_servers(self, registry: CollectorRegistry, finder: LeaderFinder) -> None:
        config = self._config
        app = new_application()
        identity = self._access.identity
        if identity is None:
            add_metrics_route(app, registry)
        else:
            add_metrics_route(app, registry, identity.expiry_times)
        add_recent_log_route(app)
        wait_for_recovery(app, self._sandboxes)
        executor_api = add_routes(
            app,
            self._state,
            config,
            access=self._access,
            authorize_input=self._link.authorize_input,
            work_dir=self._work_dir.path,
            masters=lambda: finder.addresses,
            leader_host=lambda: self._link.leader_host,
            containerizer=self._containerizer,
            sandboxes=self._sandboxes,
            checkpoints=self._checkpoints.storage,
            logs=self._logs,
            explain_deletion=self._finished.deletions.explain,
            verify=self._checksums.verify,
            metrics=self._metrics,
            registry=registry,
            executors=self._executors,
            submit=self.submit,
        )
        connections_max = http_connections_max()
        self._http = HttpServer(
            app,
            host=config.http_host,
            port=config.http_port,
            connections_max=connections_max,
            tls=None if identity is None else identity.server_context(),
        )
        self._for_executors = self._http
        if identity is not None:
            # Executors do not speak TLS. They have tokens, and only they can reach loopback.
            app = new_application()
            self._for_executors = HttpServer(
                app, host="127.0.0.1", port=0, connections_max=connections_max
            )
        executor_api.mount(app)

    @property
    def http_address(self) -> str:
        return self._http.address

    async def start(self) -> None:
        """Start all components, or raise CannotListen, LauncherUnusable or OSError."""
        await self._gpus.begin()
        self._checkpoints.storage.load()  # Before that, a peer would be told that they are lost.
        await self._http.start()
        if self._for_executors is not self._http:
            await self._for_executors.start()
        self._fetcher.open()
        self._caches.open()
        self._volumes.open()
        await self._containerizer.open()
        self._state.info = replace(self._state.info, http_port=self._http.port)
        await asyncio.to_thread(self._work_dir.delete_obsolete_files)
        held = list(sandboxes_in_use(self._state))
        self._state.endpoint = join_host_port(
            local_host(self._for_executors.host), self._for_executors.port
        )
        self._state.address = machine.address(self._config.http_host, self._config.hostname)
        for effect in self._first_effects:
            self._performer.perform(effect)
        self._containerizer.end_unknown()
        self._background_tasks = [
            start_critical_task(self._disk_space.run_checks()),
            start_critical_task(self._stall_monitor.run()),
            start_critical_task(self._gpus.keep_checking()),
            start_critical_task(self._gpus.keep_measuring()),
            start_critical_task(self._meter.keep_measuring()),
            start_critical_task(
                self._starvation.keep_examining(
                    lambda: self._meter.usage, self._containerizer.find_main_pids
                )
            ),
            start_critical_task(self._disk.run(held)),
            start_critical_task(self._containerizer.images.keep_collecting()),
            start_critical_task(self._result_checker.record_missing()),
            start_critical_task(self._cache_collector.keep_collecting()),
            start_critical_task(self._checkpoints.retention.keep_collecting()),
            start_critical_task(self._logs.keep_rotating()),
            start_critical_task(self._usage.keep_sampling(self._containerizer.usage)),
            start_critical_task(
                self._sampler.keep_measuring(
                    self._containerizer.usage, self._has_cgroups, self._containerizer.find_main_pids
                )
            ),
        ]
        if self._access.identity is not None:
            from trimast.net.renewal import keep_renewed  # See `agent/auth/guard.py`.

            self._background_tasks.append(start_critical_task(keep_renewed(self._access.identity)))
        log.info(
            "agent_started",
            agent_id=self._state.agent_id,
            http=self.http_address,
            resources=str(self._state.info.resources),
            launcher=self._containerizer.link.pid,
            isolation=self._containerizer.link.isolation,
            bridge=validate_bridge_support() or "yes",
            tasks_held=len(self._state.tasks),
        )
        if self._containerizer.no_isolation_reason:
            log.warning("tasks_not_isolated", reason=self._containerizer.no_isolation_reason)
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
        for task in self._background_tasks:
            task.cancel()
        self._disk.close()
        stopping = self._state.stopping
        if stopping is not None and not stopping.end_tasks:
            await self._link.say_goodbye()
        await self._link.stop()
        await self._containerizer.close(end=stopping is not None and stopping.end_tasks)
        self._uploader.close()
        await self._checkpoints.close()
        await self._manifests.close()
        await self._result_checker.close()
        await self._fetcher.close()
        self._volumes.close()
        await self._journal.close()
        await self._prober.close()
        self._executors.close()
        await self._http.stop()
        if self._for_executors is not self._http:
            await self._for_executors.stop()
        self._work_dir.close()

    def _report_machine(self) -> MachineReport:
        return MachineReport(
            usage=self._meter.usage,
            no_limits_reason=self._containerizer.no_isolation_reason,
            starved_jobs=self._starvation.jobs,
            disk=self._disk.report,
        )

    def _has_cgroups(self) -> bool:
        return not self._containerizer.no_isolation_reason

    def _on_core_failed(self, event: ev.AgentEvent, error: Exception) -> None:
        may_start_again = self._failures.add(tasks_of(event, self._state))
        is_stopping = isinstance(event, ev.StopRequested) or self._state.stopping is not None
        if may_start_again and not is_stopping:
            self._after_failure(event, error)
        else:
            abort_after_failure(event, error)

    def _sandbox_of(self, task: Task) -> Path:
        assert self._state.agent_id is not None
        return self._sandboxes.path(self._state.agent_id, task.key, task.fence)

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
        if (
            isinstance(event, ev.ProcessExited | ev.ProcessVanished)
            and event.key.framework_id == JOBS
        ):
            task = self._state.tasks.get(event.key)
            if task is not None and not self._state.is_inherited(task.metadata):
                sandbox = self._sandbox_of(task)
                self._result_checker.record_soon(sandbox, is_service=task.metadata.is_service)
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
            self._disk_space.check()
            self._disk.wake()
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
