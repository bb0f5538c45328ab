"""Assembles the components that run tasks, limit their files, and upload their results."""

from collections.abc import Callable
from functools import partial

from trimast.agent.assembly.context import Context
from trimast.agent.assembly.storage import Storage
from trimast.agent.config import SANDBOX_AGE_MAX_MS, SANDBOXES_MAX
from trimast.agent.core import events as ev
from trimast.agent.disk.controller import DiskController
from trimast.agent.disk.free_space import find_floor
from trimast.agent.disk.policy import Limits
from trimast.agent.disk.usage import Sources
from trimast.agent.environments.builds import build_rules
from trimast.agent.environments.provider import EnvironmentProvider
from trimast.agent.mesos.executor_streams import ExecutorStreams
from trimast.agent.ranges.settler import Settler
from trimast.agent.results.manifests import ManifestWriter
from trimast.agent.results.store_probe import StoreProbe
from trimast.agent.results.uploader import Uploader
from trimast.agent.runtime.accounts import ClusterAccounts
from trimast.agent.runtime.input_room import InputRoom
from trimast.agent.runtime.isolation import isolation_settings
from trimast.agent.runtime.launcher_containerizer import LauncherContainerizer
from trimast.agent.runtime.podman.settings import podman_rules
from trimast.agent.runtime.prober import Prober
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.volumes import Volumes
from trimast.agent.server.metrics import LauncherMetrics, UsageMetrics
from trimast.model.agent_link import FollowServices
from trimast.model.jobs.uses import ServiceUse


class Execution:
    """The runtime of an agent.

    Args:
        on_event: Receives the events of the containerizer.
    """

    def __init__(
        self, context: Context, storage: Storage, on_event: Callable[[ev.AgentEvent], None]
    ) -> None:
        config = context.config
        work_dir = context.work_dir
        accounts = ClusterAccounts(work_dir.path / "meta", context.access.accounts)
        self.volumes = Volumes(
            work_dir.volumes, context.submit, accounts.find_former_uids, config.client_image_uids
        )
        environments = EnvironmentProvider(
            storage.caches,
            build_rules(config, context.state.info.hostname),
            storage.fetcher,
            context.registry,
            steps=storage.steps,
        )
        self.inputs = InputRoom()
        self.containerizer: LauncherContainerizer = LauncherContainerizer(
            work_dir.launcher,
            storage.sandboxes,
            on_event,
            isolation=isolation_settings(config, work_dir.path / "meta", accounts),
            fetcher=storage.fetcher,
            store_probe=StoreProbe(config.store_urls, context.access.find_login),
            volumes=self.volumes,
            podman=podman_rules(config),
            environments=environments,
            admit=lambda order: self.disk.admit(order),
            room=self.inputs,
            checkpoints=storage.checkpoints.downloader,
            await_gang=context.link.await_gang,
            follow=partial(_follow_services, context),
            logs=work_dir.logs,
        )
        self.containerizer.link.watch_disk(find_floor(work_dir.path, storage.reserve))
        self._assemble_disk(context, storage)
        context.registry.register(LauncherMetrics(self.containerizer.link))
        self.usage = UsageMetrics(self.has_cgroups)
        context.registry.register(self.usage)
        self.executors = ExecutorStreams()
        exec_processes = self.containerizer.exec_processes
        self.prober = Prober(
            storage.sandboxes, exec_processes, context.submit, context.metrics.count_probe
        )
        self.manifests = ManifestWriter(config.store_urls)
        self.uploader = Uploader(
            context.submit,
            on_delay=context.submit,
            stores=config.store_urls,
            timeout_ms=config.upload_timeout_ms,
            rotation=storage.logs.lock,
            registry=context.registry,
        )
        self.settler = Settler(storage.sandboxes, storage.store, self.uploader, context.submit)

    def has_cgroups(self) -> bool:
        return not self.containerizer.no_isolation_reason

    def _assemble_disk(self, context: Context, storage: Storage) -> None:
        config = context.config
        sources = Sources(
            state=context.state,
            sandboxes=storage.sandboxes,
            volumes=self.volumes,
            caches=storage.caches,
            shrink_cache=storage.cache_collector.shrink,
            find_layers=self.containerizer.find_writable,
            measure_images=self.containerizer.images.collector.measure,
            free_images=self.containerizer.images.free_unused,
            list_downloads=storage.fetcher.list_cached,
            shrink_downloads=storage.fetcher.shrink_cache,
        )
        limits = Limits(
            kept_max=config.sandboxes_max,
            age_max_ms=config.sandbox_age_max_ms,
            headroom=config.gc_disk_headroom,
            reserve=storage.reserve,
            capacity=Size(),
            counts_unfetched=config.sandboxes_max != SANDBOXES_MAX,
            ages_unfetched=config.sandbox_age_max_ms != SANDBOX_AGE_MAX_MS,
        )
        self.disk: DiskController = DiskController(
            context.work_dir.path,
            sources,
            storage.finished,
            storage.collector,
            context.submit,
            limits=limits,
            task_limits=context.disk_limits,
            every_ms=config.container_disk_watch_interval_ms,
            inputs=self.inputs,
            registry=context.registry,
        )


def _follow_services(context: Context, uses: tuple[ServiceUse, ...]) -> None:
    link = context.state.link
    if link is not None and context.state.is_registered:
        context.link.send(FollowServices(link.link_id, uses))
