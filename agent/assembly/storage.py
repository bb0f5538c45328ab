"""Assembles the components that fill, measure and delete sandboxes, caches and checkpoints."""

from collections.abc import Callable
from pathlib import Path

from trimast.agent.assembly.context import Context
from trimast.agent.checkpoints.retention import CheckpointRetention
from trimast.agent.checkpoints.service import CheckpointService
from trimast.agent.checkpoints.storage import CheckpointStorage
from trimast.agent.config import LOG_BYTES_MAX
from trimast.agent.core.tasks.sandbox_lookup import host_of_task
from trimast.agent.core.tasks.task import Task
from trimast.agent.disk.batch_output import BatchOutput
from trimast.agent.disk.finished import FinishedSandboxes
from trimast.agent.disk.free_space import DiskSpaceMonitor, find_reserve
from trimast.agent.environments.caches import UserCaches
from trimast.agent.environments.eviction import CacheCollector
from trimast.agent.launcher.messages import Order
from trimast.agent.sandbox.checksums import Checksums
from trimast.agent.sandbox.fetcher.fetcher import Fetcher
from trimast.agent.sandbox.fetcher.metrics import FetchMetrics
from trimast.agent.sandbox.fetcher.settings import fetch_rules
from trimast.agent.sandbox.log_rotation import LogRotation
from trimast.agent.sandbox.result_checker import ResultChecker
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.sandbox.steps import StepRunner
from trimast.agent.server.task_sampler import TaskSampler
from trimast.net.grpc.content import ContentReader


class Storage:
    """The files of an agent's users."""

    def __init__(self, context: Context, send_to_launcher: Callable[[Order], None]) -> None:
        self._state = context.state
        config = context.config
        work_dir = context.work_dir
        self.disk_space = DiskSpaceMonitor(
            work_dir.path,
            reserve_bytes=config.disk_reserve_bytes,
            on_change=context.submit,
            registry=context.registry,
        )
        running: set[Path] = set()
        self.sandboxes = Sandboxes(
            work_dir.sandboxes,
            needs_recovery=True,
            owner_of=context.access.owner_of_launch,
            host_of=lambda key, fence: host_of_task(context.state, key, fence),
            on_found=lambda paths: self.checksums.recover(paths, running),
            find_handover=context.access.find_handover,
        )
        live_tasks = (task for task in context.state.tasks.values() if task.is_live)
        running.update(map(self.sandbox_of, live_tasks))
        self.sampler: TaskSampler = TaskSampler(context.state, self.sandboxes)
        whole = BatchOutput(context.state, self.sandboxes, context.disk_limits, context.submit)
        self.logs = LogRotation(
            self.sandboxes,
            bytes_max=config.log_bytes_max,
            files_max=config.log_files_max,
            whole=whole if config.log_bytes_max == LOG_BYTES_MAX else None,
            registry=context.registry,
        )
        content = ContentReader(
            lambda: {
                address: context.finder.channel(address) for address in context.finder.addresses
            }
        )
        self.steps = StepRunner(send_to_launcher)
        self.fetcher = Fetcher(
            work_dir.fetcher,
            fetch_rules(config),
            FetchMetrics(context.registry),
            content.read,
            run_step=self.steps.run,
            identity=context.access.identity,
        )
        self.caches = UserCaches(work_dir.caches, context.state.incarnation.id)
        self.cache_collector = CacheCollector(
            self.caches,
            context.registry,
            bytes_max=config.user_cache_bytes_max,
        )
        self.reserve = find_reserve(config.disk_reserve_bytes)
        self.finished = FinishedSandboxes(
            self.sandboxes, context.link.find_running, context.registry
        )
        self.checksums: Checksums = Checksums(
            work_dir.sandboxes,
            context.state.incarnation.id,
            self.logs.lock,
            log_bytes_max=config.log_bytes_max,
        )
        self.result_checker = ResultChecker(
            self.sandboxes, self.checksums, self.finished.deletions.explain
        )
        self._assemble_checkpoints(context)

    def sandbox_of(self, task: Task) -> Path:
        assert self._state.agent_id is not None
        return self.sandboxes.path(self._state.agent_id, task.key, task.fence)

    def _assemble_checkpoints(self, context: Context) -> None:
        # The agent accepts tasks again only with twice its reserve.
        storage = CheckpointStorage(context.work_dir.checkpoints, 2 * self.reserve.bytes)
        retention = CheckpointRetention(
            context.state,
            storage,
            context.link.find_checkpoints,
            sandboxes=self.sandboxes,
            checksums=self.checksums,
            on_resized=self.finished.measure_again,
        )
        self.checkpoints = CheckpointService(
            context.state,
            storage,
            retention,
            access=context.access,
            stores=context.config.store_urls,
            submit=context.submit,
            send=context.link.send,
        )
