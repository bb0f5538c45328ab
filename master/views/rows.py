"""The rows of agent, framework, task and offer listings."""

from collections.abc import Container

from msgspec import Struct

from trimast.master.leader.state import LeaderState
from trimast.master.registry.records import (
    AgentRecord,
    FrameworkRecord,
    FrameworkState,
    Restriction,
    TaskRecord,
)
from trimast.master.registry.state import RegistryState
from trimast.master.views.cluster.agent_health import describe_health
from trimast.master.views.jobs.failure_groups import item_of
from trimast.model.agent import MachineUsage
from trimast.model.agent_link import NO_MACHINE_REPORT, MachineReport
from trimast.model.attributes import format_attributes
from trimast.model.disk_use import DiskUse, UserDiskUse
from trimast.model.framework import Offer
from trimast.model.gpu_shares import share_in
from trimast.model.ids import JOBS, AgentId, FrameworkId, OfferId, TaskId
from trimast.model.resources import Resources, milli_text
from trimast.model.task_lifecycle import TaskState


def gpus_in_use(registry: RegistryState, agent: AgentRecord) -> str:
    """Return the GPUs in use in numerical order, such as `0: train.0, 1: infer.0 (0.25)`."""
    if not agent.info.resources.scalar_milli("gpus"):
        return ""  # Most agents have no GPUs, so skip scanning their tasks.
    tasks = registry.tasks_of_agent(agent.agent_id)
    found = [
        (gpu, _name_with_share(task))
        for task in tasks
        if not task.state.is_terminal
        for gpu in filter(None, task.gpus.split(","))
    ]
    found.sort(key=lambda pair: (len(pair[0]), pair))
    return ", ".join(f"{gpu}: {name}" for gpu, name in found)


def _name_with_share(task: TaskRecord) -> str:
    if share := share_in(task.info.resources):
        return f"{task.info.task_id} ({milli_text(share)})"
    return task.info.task_id


def broken_gpus(agent: AgentRecord) -> str:
    """Return the broken GPUs with their reasons, such as `1: it has disappeared`."""
    return "; ".join(f"{broken.gpu}: {broken.why}" for broken in agent.broken_gpus)


class AgentRow(Struct, frozen=True):
    """One agent in a listing.

    Attributes:
        id: The id of the agent.
        state: active, draining, disconnected, unreachable, stopping, stopped, or a condition such
            as stalled or short_of_space.
        name: The host name of its machine if that is known, and otherwise `hostname`.
        hostname: The name at which other machines reach it.
        http: The agent's `host:port`, or "" if it has no HTTP server.
        resources: Its resources, such as `cpus:8;mem:16000`.
        used: The resources that its tasks and executors have requested.
        usage: What its machine really uses, or null if the leader has no measurement.
        disk_users: Up to 16 users who keep the most on its disk, or null if that is not known.
        no_limits_reason: Why it enforces no limits on its tasks, or "".
        version: Its release and build.
        attributes: Its attributes, such as `rack:r1;zone:a`.
        tasks: The number of tasks that hold resources there.
        changed_at_ms: When the agent last became active or unreachable.
        distrusted: The claims of the agent that are not trusted.
        gpus: The GPUs in use, each with its task.
        broken_gpus: The GPUs that take no new tasks, each with the reason.
        stall: Why a stalled agent cannot start tasks, or "".
        problem: Why it gets no tasks, such as `stalled: podman does not respond`; or "" if the
            leader knows no more than `state`.
        remedy: What an operator can do about `problem`, or "".
        key: The SHA-256 of the public key in its certificate, in hexadecimal. It is "" if the agent
            was revoked, and null if the cluster has no authority.
        roles: The roles for which it is kept, such as `bio,bio/*`, or "" if any may use it.
        needs: `gpus` if it is kept for work that needs GPUs, or "".
        drain_at_ms: When its planned drain begins, or null.
        is_drained: Whether a drain keeps new tasks away, whatever its `state` is.
    """

    id: AgentId
    state: str
    name: str
    hostname: str
    http: str
    resources: str
    used: str
    tasks: int
    version: str
    attributes: str
    changed_at_ms: int
    distrusted: str
    gpus: str
    broken_gpus: str
    stall: str
    problem: str
    remedy: str
    key: str | None
    usage: MachineUsage | None
    no_limits_reason: str
    disk_users: tuple[UserDiskUse, ...] | None
    roles: str
    needs: str
    drain_at_ms: int | None
    is_drained: bool


class FrameworkRow(Struct, frozen=True):
    """One framework in a listing.

    Attributes:
        id: The id of the framework.
        state: active, disconnected or removed.
        name: The name that it gave itself.
        user: The Unix user of its tasks.
        failover_timeout_ms: How long its tasks keep running while it is disconnected.
        tasks: The number of tasks that hold resources.
        used: The scalar resources of its tasks and executors.
        owner: The user who started it, or "" if unknown.
    """

    id: FrameworkId
    state: str
    name: str
    user: str
    tasks: int
    used: str
    failover_timeout_ms: int
    owner: str


class TaskRow(Struct, frozen=True):
    """One task in a listing.

    Attributes:
        id: The id of the task, which is unique among the live tasks of its framework.
        state: staging, starting, running, killing, unreachable, or a terminal state.
        name: The name that its framework gave it.
        framework_id: The id of its framework, or `jobs`.
        agent_id: The id of its agent.
        resources: Its resources, such as `cpus:1;mem:128`.
        fence: The log index of its launch, or 0 for a finished task of a job.
        launched_at_ms: The time of its launch, in milliseconds since the Unix epoch.
        exit_code: Null while the task runs, or if a signal killed it.
        message: The message of its latest status update.
        paused: Whether its agent last reported it as paused.
        unacknowledged: The number of status updates that its framework has not acknowledged.
        gpus: The numbers of its GPUs.
        item: The item or the parameters of its instance, as in the list of instances.
        owner: The user to whom its job or framework belongs, or "" if unknown.
    """

    id: TaskId
    state: str
    name: str
    framework_id: FrameworkId
    agent_id: AgentId
    resources: str
    fence: int
    launched_at_ms: int
    exit_code: int | None
    message: str
    unacknowledged: int
    paused: bool
    gpus: str = ""
    item: str = ""
    owner: str = ""


class OfferRow(Struct, frozen=True):
    """One offer in a listing.

    Attributes:
        id: The id of the offer.
        state: Always `outstanding`.
        framework_id: The framework that holds it.
        agent_id: The agent whose resources it contains.
        resources: Its resources, such as `cpus:8;mem:16000`.
    """

    id: OfferId
    state: str
    framework_id: FrameworkId
    agent_id: AgentId
    resources: str


def offer_row(offer: Offer) -> OfferRow:
    return OfferRow(
        offer.offer_id, "outstanding", offer.framework_id, offer.agent_id, str(offer.resources)
    )


def agent_row(registry: RegistryState, agent: AgentRecord, leader: LeaderState | None) -> AgentRow:
    info = agent.info
    machine = machine_report_of(leader, agent.agent_id)
    health = describe_health(agent, leader)
    restriction = agent.restriction or Restriction()
    drain_at_ms = None
    if agent.planned_drain is not None:
        drain_at_ms = agent.planned_drain.at_ms + registry.clock.skew_ms
    return AgentRow(
        id=agent.agent_id,
        state=health.state,
        name=agent.name,
        hostname=info.hostname,
        http=info.http_address if info.http_port else "",
        resources=str(_total_on(registry, agent)),
        used=str(registry.used_on(agent.agent_id)),
        tasks=registry.number_running_on(agent.agent_id),
        version=info.version,
        attributes=format_attributes(info.attributes),
        changed_at_ms=agent.changed_at_ms,
        distrusted=agent.distrusted,
        gpus=gpus_in_use(registry, agent),
        broken_gpus=broken_gpus(agent),
        stall=health.stall,
        problem=health.problem,
        remedy=health.remedy,
        key=registry.access.key_of_agent(agent.agent_id),
        usage=machine.usage,
        no_limits_reason=machine.no_limits_reason,
        disk_users=None if machine.disk is None else machine.disk.users,
        roles=",".join(restriction.roles),
        needs="gpus" if restriction.needs_gpus else "",
        drain_at_ms=drain_at_ms,
        is_drained=agent.drain is not None,
    )


def machine_report_of(leader: LeaderState | None, agent_id: AgentId) -> MachineReport:
    """Return an agent's latest report, which is empty unless it is connected to this master."""
    if leader is None or agent_id not in leader.agents.link_of:
        return NO_MACHINE_REPORT
    return leader.agents.link_of[agent_id].machine


def disk_use_of(leader: LeaderState | None, agent_id: AgentId) -> DiskUse:
    """Return who uses an agent's disk. The result is empty if this master does not know."""
    return machine_report_of(leader, agent_id).disk or DiskUse()


def _total_on(registry: RegistryState, agent: AgentRecord) -> Resources:
    """Return the agent's resources. One that was removed meanwhile has no reservations."""
    if agent.agent_id not in registry.agents:
        return agent.info.resources
    return registry.total_on(agent.agent_id)


def framework_row(
    registry: RegistryState, framework: FrameworkRecord, connected: Container[FrameworkId] | None
) -> FrameworkRow:
    """Return the row of one framework.

    Args:
        connected: The connected frameworks. Others are shown as disconnected even if the registry
            says active, as it does after a failover. None on a follower, which cannot know.
    """
    is_missing = connected is not None and framework.framework_id not in connected
    state = framework.state
    if is_missing and state is FrameworkState.ACTIVE:
        state = FrameworkState.DISCONNECTED
    return FrameworkRow(
        id=framework.framework_id,
        state=state.value,
        name=framework.info.name,
        user=framework.info.user,
        tasks=registry.number_holding_of(framework.framework_id),
        used=str(registry.held_by(framework.framework_id)),
        failover_timeout_ms=framework.info.failover_timeout_ms,
        owner=framework.info.principal,
    )


def task_row(registry: RegistryState, task: TaskRecord) -> TaskRow:
    latest = task.latest
    state = registry.state_of(task)
    return TaskRow(
        id=task.info.task_id,
        state=state.value,
        name=task.info.name,
        framework_id=task.framework_id,
        agent_id=task.agent_id,
        resources=str(task.info.resources),
        fence=task.fence,
        launched_at_ms=task.launched_at_ms,
        exit_code=latest.exit_code if latest is not None else None,
        message=latest.message if latest is not None else "",
        unacknowledged=len(task.reports),
        paused=state is TaskState.RUNNING and latest is not None and latest.is_paused,
        gpus=task.gpus,
        item=_find_item(registry, task),
        owner=registry.owner_of(task),
    )


def _find_item(registry: RegistryState, task: TaskRecord) -> str:
    if task.framework_id != JOBS:
        return ""
    instance = task.instance_id
    job = registry.jobs.find(instance.job)
    if job is None or job.index > task.fence:  # A later job has taken the name.
        return ""
    return item_of(job, instance.number)
