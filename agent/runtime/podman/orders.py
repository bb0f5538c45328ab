"""Changes the order to start a task so that the task runs in a container of podman."""

from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from trimast.agent.core.effects import StartProcess
from trimast.agent.launcher.cgroups.interface import CGROUP_1, CGROUP_2, Bounds
from trimast.agent.launcher.messages import UNRESTRICTED, Lease, StartTask
from trimast.agent.runtime.command_line import CannotStart
from trimast.agent.runtime.podman.client import Podman, PodmanFailed, environment
from trimast.agent.runtime.podman.command import (
    ContainerLayout,
    env_file_of,
    locate_volumes,
    run_arguments,
)
from trimast.agent.runtime.podman.records import (
    ContainerRecord,
    ContainerRecords,
    container_name,
    owner_of,
)
from trimast.agent.runtime.podman.settings import PodmanRules
from trimast.agent.runtime.preparation import ContainerSpec, Prepared
from trimast.agent.sandbox import sandboxes
from trimast.model.container import Network
from trimast.model.ids import JOBS
from trimast.model.jobs.image_reference import is_tag


class PodmanOrders:
    """Rewrites start orders to run podman. Called in worker threads.

    Args:
        records: Provides the paths of the files that podman reads and writes.
        directory: The launcher's directory.
        kind: Returns how the launcher limits tasks.
        root: The root of the launcher's cgroups.
    """

    def __init__(
        self,
        podman: Podman,
        rules: PodmanRules,
        records: ContainerRecords,
        directory: Path,
        *,
        kind: Callable[[], str],
        root: str,
        new_privileges: bool,
    ) -> None:
        self._podman = podman
        self._rules = rules
        self._records = records
        self._owner = owner_of(directory)
        self._kind = kind
        self._root = root
        self._new_privileges = new_privileges

    def for_container(
        self,
        order: StartProcess,
        start: StartTask,
        shared: Path | None,
        bounds: Bounds,
        options: list[str],
    ) -> Prepared:
        """Return the order to run podman, and the container's spec. Raises CannotStart, OSError.

        Args:
        """
        assert order.task.container is not None
        image = order.task.container.image
        assert image is not None
        kind = self._kind()
        cgroup = f"/{self._root}/{start.cgroup}" if kind == CGROUP_1 else ""
        name = container_name(start.launch, self._owner)
        # With cgroup v2, podman splits the cgroup that it is started in, so it needs no path.
        is_split = kind == CGROUP_2
        layout = ContainerLayout(
            name,
            start.launch,
            self._owner,
            id_file=str(self._records.id_file(name)),
            monitor_file=str(self._records.monitor_file(name)),
            pid_file=str(self._records.pid_file(name)),
            env_file=str(self._records.env_file(name)),
            group=cgroup,
            is_split=is_split,
        )
        try:
            program = self._podman.program()
        except PodmanFailed as error:
            raise CannotStart(str(error)) from None
        sandbox = Path(start.directory)
        volumes = locate_volumes(order, name, sandbox, self._rules)
        arguments = run_arguments(
            order,
            layout,
            sandbox=sandbox,
            volumes=volumes,
            shared=shared,
            bounds=bounds,
            rules=self._rules,
            new_privileges=self._new_privileges,
            options=options,
            rss_bytes=start.rss_bytes,
            oom_score_adj=start.oom_score_adj,
        )
        is_cluster_user = start.user is not None and not order.task.command.user
        record = ContainerRecord(
            name=name,
            launch=start.launch,
            group=cgroup,
            is_split=is_split,
            mem_bytes=bounds.mem_bytes,
            stderr=start.stderr,
            has_address=image.network is Network.BRIDGE,
            survives_oom=bounds.survives_oom,
            lacks_image_uids=is_cluster_user and not self._rules.image_uids,
            runs_entrypoint=not order.task.command.value,
            is_unpinned=order.options.is_service and is_tag(image.name) and not image.always_pull,
        )
        spec = ContainerSpec(
            image=image.name,
            always_pull=image.always_pull,
            record=record,
            env_file=env_file_of(order),
            volumes=volumes,
            user=sandboxes.owner_of(sandbox),
            local_image_id=order.options.local_image_id,
            # Frameworks and services restart without a limit, and an update should fail early.
            waits_for_registry=order.key.framework_id == JOBS and not order.options.is_service,
        )
        podman_start = replace(
            start,
            program=program,
            arguments=("podman", *arguments),
            # The launcher recognizes a task's processes by the sandbox path in their environment.
            environment={**environment(), "MESOS_SANDBOX": start.directory},
            user=None,
            is_proxy=True,
            cwd=str(self._records.work_directory(name)),
            rss_bytes=0,
            oom_score_adj=0,
            restrictions=UNRESTRICTED,
            own_shm=False,  # The container has its own.
            # The limits apply to the container. podman itself needs more memory than many tasks.
            bounds=start.bounds and Bounds(bounds.cpu_shares, survives_oom=bounds.survives_oom),
        )
        if start.lease is not None and not start.cgroup:
            podman_start = replace(podman_start, lease=Lease(pid_file=layout.pid_file))
        return podman_start, spec
