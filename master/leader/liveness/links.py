"""The facts that the leader learns over the connection of an agent."""

from typing import Final, Self

from msgspec import Struct, field
from msgspec.structs import replace

from trimast.master.registry.records import Drain
from trimast.model.agent import NO_INCARNATION, AgentInfo, BrokenGpu, Incarnation, ServiceTask
from trimast.model.agent_link import NO_MACHINE_REPORT, Hello, LinkId, MachineReport, TaskSample
from trimast.model.ids import AgentId, TaskId, TaskKey

MS_PER_AGENT: Final = 5
"""Pings are at least this far apart, and deadlines grow by this much with each absent agent."""


class AgentLink(Struct):
    """One connection of an agent. Whether the agent works is in its `AgentStatus`.

    Attributes:
        last_message_ms: When the last message of any kind arrived.
        ping_at_ms: The time of the next ping, which has been announced to the agent.
        ip_address: The address that it connected from, or "" if unknown.
        is_new: Whether it has just been assigned its id.
        can_bridge: Whether tasks without an image can have their own IP address there.
        volume_roots: The directories that images may mount there.
        served_users: See `is_served`.
        job_volumes, can_be_node, is_outdated: See `Hello`.
        broken_gpus: The broken GPUs that it last reported.
        samples: The figures of its tasks from its last pong.
        unknown_services: The tasks of services among `unknown_tasks`.
        unknown_tasks, missing_tasks: The fences of the tasks that only the agent has, and of those
            that only the registry has, while the hold after a restore leaves them alone.
        incarnation: That of its hello, with only the oldest ancestor, for `judge_claim`.
        displaced_ms: When this link has replaced another open one, or None.
        drain: The drain that bounds the kill orders which it has got, or None.
        machine: Its latest report about its machine.
    """

    link_id: LinkId
    agent_id: AgentId
    info: AgentInfo
    digest: bytes
    last_message_ms: int
    ping_at_ms: int
    ip_address: str = ""
    is_new: bool = False
    can_bridge: bool = False
    volume_roots: tuple[str, ...] = ()
    served_users: tuple[str, ...] | None = None
    job_volumes: tuple[str, ...] = ()
    broken_gpus: tuple[BrokenGpu, ...] = ()
    samples: dict[TaskId, TaskSample] = field(default_factory=dict)
    unknown_tasks: dict[TaskKey, int] = field(default_factory=dict)
    unknown_services: dict[TaskId, ServiceTask] = field(default_factory=dict)
    missing_tasks: dict[TaskKey, int] = field(default_factory=dict)
    incarnation: Incarnation = NO_INCARNATION
    displaced_ms: int | None = None
    drain: Drain | None = None
    machine: MachineReport = NO_MACHINE_REPORT
    can_be_node: bool = False
    is_outdated: bool = False

    @classmethod
    def from_hello(cls, hello: Hello, agent_id: AgentId, now_ms: int) -> Self:
        incarnation = hello.incarnation
        if len(incarnation.ancestors) > 1:
            incarnation = replace(incarnation, ancestors=incarnation.ancestors[-1:])
        return cls(
            link_id=hello.link_id,
            agent_id=agent_id,
            info=hello.info,
            digest=hello.digest,
            last_message_ms=now_ms,
            ping_at_ms=now_ms,
            ip_address=hello.ip_address,
            is_new=not hello.agent_id,
            can_bridge=hello.can_bridge,
            volume_roots=hello.volume_roots,
            served_users=hello.served_users if hello.shares_account else None,
            job_volumes=hello.job_volumes,
            broken_gpus=hello.broken_gpus,
            incarnation=incarnation,
            machine=MachineReport(has_shared_mounts=hello.has_shared_mounts),
            can_be_node=hello.can_be_node,
            is_outdated=hello.is_outdated,
        )
