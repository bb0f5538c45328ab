"""Assembles the components that fill, measure and delete the files of users."""

from collections.abc import Callable

from trimast.agent.assembly.context import Context
from trimast.agent.checkpoints.builder import CheckpointBuilder
from trimast.agent.checkpoints.service import CheckpointService
from trimast.agent.config import LOG_BYTES_MAX
from trimast.agent.core.tasks.sandbox_lookup import host_of_task
from trimast.agent.disk.batch_output import BatchOutput
from trimast.agent.disk.collector import Collector
from trimast.agent.disk.finished import FinishedSandboxes
from trimast.agent.disk.free_space import DiskSpaceMonitor, find_reserve
from trimast.agent.environments.caches import UserCaches
from trimast.agent.environments.eviction import CacheCollector
from trimast.agent.launcher.messages import Order
from trimast.agent.migrations import Conversion
from trimast.agent.packs.holder import Holder
from trimast.agent.packs.reader import Reader
from trimast.agent.packs.sealer import Sealer
from trimast.agent.packs.store import PackStore
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.fetcher.fetcher import Fetcher
from trimast.agent.sandbox.fetcher.metrics import FetchMetrics
from trimast.agent.sandbox.fetcher.settings import fetch_rules
from trimast.agent.sandbox.log_rotation import LogRotation
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.sandbox.steps import StepRunner
from trimast.agent.server.task_sampler import TaskSampler
from trimast.model.ids import JOBS, LaunchId, TaskKey
from trimast.model.jobs.results import Upload
from trimast.model.task_lifecycle import TaskState
from trimast.net.grpc.content import ContentReader


class Storage:
    """The files of an agent's users.

    Args:
        find_room: Returns the space that second copies may take.
    """

    def __init__(
        self,
        context: Context,
        send_to_launcher: Callable[[Order], None],
        find_room: Callable[[], Size],
    ) -> None:
        self._state = context.state
        config = context.config
        work_dir = context.work_dir
        self.disk_space = DiskSpaceMonitor(
            work_dir.path,
            reserve_bytes=config.disk_reserve_bytes,
            on_change=context.submit,
            registry=context.registry,
        )
        self.sandboxes: Sandboxes = Sandboxes(
            work_dir.sandboxes,
            needs_recovery=True,
            owner_of=context.access.owner_of_launch,
            host_of=lambda key, fence: host_of_task(context.state, key, fence),
            incarnation=context.state.incarnation.id,
            is_service=self._is_service,
            convert=lambda records: self.conversion.take_over(records),
            find_handover=context.access.find_handover,
        )
        self.conversion: Conversion = Conversion(self.sandboxes, context.state)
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
            find_agent_id=lambda: context.state.agent_id or "",
        )
        self.caches = UserCaches(work_dir.caches, context.state.incarnation.id)
        self.cache_collector = CacheCollector(
            self.caches,
            context.registry,
            bytes_max=config.user_cache_bytes_max,
        )
        self.reserve = find_reserve(config.disk_reserve_bytes)
        self._assemble_packs(context, find_room)

    def seal(self, key: TaskKey) -> None:
        """Have the sandbox of a task sealed, once its terminal report is made."""
        task = self._state.tasks[key]
        summary = task.stream.unacknowledged[-1].summary if task.stream.unacknowledged else None
        record = self.sandboxes.mark_finished(
            LaunchId(key, task.fence),
            is_stored=summary is not None and summary.upload is Upload.STORED,
            has_failed=task.state is not TaskState.FINISHED,
        )
        if record is not None:
            if task.metadata.checkpoint is not None:
                record.checkpoint = task.metadata.checkpoint.id
            self.sealer.seal_soon(record)

    async def recover(self) -> None:
        """Account for the packs from before a restart, and seal what is left over."""
        await self.sandboxes.is_complete.wait()
        for task in list(self._state.tasks.values()):
            if task.key.framework_id == JOBS and not task.is_live:
                self.seal(task.key)
        await self.collector.scan()
        await self.conversion.run(lambda: self.sealer.backlog)

    def _is_service(self, key: TaskKey) -> bool:
        task = self._state.tasks.get(key)
        return task is not None and task.metadata.is_service

    def _assemble_packs(self, context: Context, find_room: Callable[[], Size]) -> None:
        self.store = PackStore(context.work_dir.packs)
        self.reader = Reader(self.sandboxes, self.store, self.logs.lock, self.conversion.convert)
        self.sealer = Sealer(self.store, self.logs.lock)
        self.finished = FinishedSandboxes(
            self.sandboxes, self.sealer, context.link.find_running, context.registry
        )
        self.collector = Collector(
            context.state,
            self.store,
            self.sandboxes,
            context.link,
            jobs=self.finished.jobs,
            deletions=self.finished.deletions,
            count_deleted=self.finished.count_deleted,
        )
        explain_deletion = self.finished.deletions.explain
        self.holder = Holder(self.reader, find_room, explain_deletion, context.access.identity)
        # The agent accepts tasks again only with twice its reserve.
        builder = CheckpointBuilder(self.store, find_room, 2 * self.reserve.bytes)
        self.checkpoints = CheckpointService(
            context.state,
            builder,
            self.collector.wait_for_handoff,
            access=context.access,
            stores=context.config.store_urls,
            submit=context.submit,
            send=context.link.send,
        )
