"""Tracks which agents and frameworks are connected, and their failover deadlines."""

from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Final, NewType, Self

from msgspec.structs import replace

from trimast.master.leader.settings import MS_PER_AGENT
from trimast.master.registry.jobs.lost_results import MarkResultsLost
from trimast.master.registry.records import TaskRecord
from trimast.model.agent import NO_INCARNATION, AgentInfo, BrokenGpu, Incarnation, ServiceTask
from trimast.model.agent_link import (
    DEFAULT_GRACE_MS,
    NO_MACHINE_REPORT,
    Hello,
    KillTask,
    LinkId,
    MachineReport,
    Order,
    TaskSample,
    VerifyResults,
)
from trimast.model.ids import AgentId, FrameworkId, JobName, OfferId, TaskId, TaskKey

MANY_AWAITED: Final = 50


class LinkStage(Enum):
    STANDBY = "standby"
    """Presumed to be as the registry describes it. Its orders wait for its hello."""
    ADMITTING = "admitting"
    """Waiting for the registry to admit the agent."""
    AWAITING_INVENTORY = "taking_stock"
    """Waiting for the list of tasks that the agent has."""
    ACTIVE = "active"
    """Ready for tasks."""


@dataclass(slots=True)
class AgentLink:
    """The leader's state for one agent connection.

    Attributes:
        last_message_ms: When the last message of any kind arrived.
        ping_at_ms: The time of the next ping, which has been announced to the agent.
        was_unreachable: Whether frameworks were told that its tasks are unreachable, in which case
            they must also be told that the tasks are back.
        is_short_of_space: Whether its disk is nearly full, so that it accepts no new tasks.
        ip_address: The address that it connected from, or "" if unknown.
        is_new: Whether it has just been assigned its id.
        can_bridge: Whether tasks without an image can have their own IP address there.
        volume_roots: The directories that images may mount there.
        keeps_job_volumes, job_volumes: See `Hello`.
        broken_gpus: The broken GPUs that it last reported.
        samples: The figures of its tasks from its last pong.
        unknown_services: The tasks of services among `unknown_tasks`.
        unknown_tasks, missing_tasks: The fences of the tasks that only the agent has, and of those
            that only the registry has, while the hold after a restore leaves them alone.
        incarnation: That of its hello, with only the oldest ancestor, for `judge_claim`.
        is_stopping: Whether it has announced its exit.
        is_shrunk: Whether it has fewer resources than the tasks from before its restart have used.
        displaced_ms: When this link has replaced another open one, or None.
        grace_max_ms: The limit that its drain puts on grace periods, or None.
        machine: Its latest report about its machine.
        is_presumed: Whether it was in standby, and so is ready for tasks in every stage.
    """

    link_id: LinkId
    agent_id: AgentId
    info: AgentInfo
    digest: bytes
    stage: LinkStage
    last_message_ms: int
    ping_at_ms: int
    was_unreachable: bool = False
    is_short_of_space: bool = False
    ip_address: str = ""
    is_new: bool = False
    can_bridge: bool = False
    volume_roots: tuple[str, ...] = ()
    keeps_job_volumes: bool = False
    job_volumes: tuple[str, ...] = ()
    broken_gpus: tuple[BrokenGpu, ...] = ()
    samples: dict[TaskId, TaskSample] = field(default_factory=dict)
    unknown_tasks: dict[TaskKey, int] = field(default_factory=dict)
    unknown_services: dict[TaskId, ServiceTask] = field(default_factory=dict)
    missing_tasks: dict[TaskKey, int] = field(default_factory=dict)
    incarnation: Incarnation = NO_INCARNATION
    is_stopping: bool = False
    is_shrunk: bool = False
    displaced_ms: int | None = None
    grace_max_ms: int | None = None
    machine: MachineReport = NO_MACHINE_REPORT
    is_presumed: bool = False

    @classmethod
    def from_hello(cls, hello: Hello, agent_id: AgentId, stage: LinkStage, now_ms: int) -> Self:
        return cls(
            link_id=hello.link_id,
            agent_id=agent_id,
            info=hello.info,
            digest=hello.digest,
            stage=stage,
            last_message_ms=now_ms,
            ping_at_ms=now_ms,
            is_short_of_space=hello.is_short_of_space,
            ip_address=hello.ip_address,
            is_new=not hello.agent_id,
            can_bridge=hello.can_bridge,
            volume_roots=hello.volume_roots,
            keeps_job_volumes=hello.keeps_job_volumes,
            job_volumes=hello.job_volumes,
            broken_gpus=hello.broken_gpus,
            incarnation=replace(hello.incarnation, ancestors=hello.incarnation.ancestors[-1:]),
            is_stopping=hello.is_stopping,
            is_presumed=stage is LinkStage.STANDBY,
        )

    @property
    def runs_release_1_0(self) -> bool:
        """Whether its hello lacks what every later release announces."""
        return not (self.incarnation.id or self.keeps_job_volumes)

    @property
    def predates_release_1_2(self) -> bool:
        """Whether it is known to be older. For release 1.1, that takes its first machine report."""
        has_reported = self.machine != NO_MACHINE_REPORT
        return self.runs_release_1_0 or (has_reported and self.machine.disk is None)

    def order_kill(self, task: TaskRecord) -> KillTask:
        """Return the order to kill a task of this agent."""
        grace_ms = None if task.kill is None else task.kill.grace_ms
        if self.grace_max_ms is not None:
            if grace_ms is None:
                grace_ms = task.info.kill_grace_ms
            if grace_ms is None:
                grace_ms = DEFAULT_GRACE_MS  # The leader does not know the agent's setting.
            grace_ms = min(grace_ms, self.grace_max_ms)
        return KillTask(task.framework_id, task.info.task_id, grace_ms)


@dataclass(frozen=True, slots=True)
class Challenge:
    """A hello that waits until the connected agent with its id responds to a ping, or fails to.

    Attributes:
        due_ms: The listening time at which that agent counts as dead.
    """

    hello: Hello
    due_ms: int


@dataclass(slots=True)
class ResultAudit:
    """The progress of verifying the results on one agent.

    Attributes:
        jobs: The jobs that remain, of which the last is in progress; None before the start.
        next_number: The first instance of that job that has not been examined.
        pending: The question whose response has not been received and committed yet.
        marking: The undecided command with that response.
    """

    link_id: LinkId
    jobs: list[JobName] | None = None
    next_number: int = 0
    pending: VerifyResults | None = None
    marking: MarkResultsLost | None = None


@dataclass(slots=True)
class AgentPresence:
    """The connections and disconnection deadlines of all agents.

    Attributes:
        links: All connected agents, in the order of their next pings.
        unanswered: The monotonic time and the listening time of the first ping that each link
            may not have answered.
        ordered_ms: When each link was sent the first launch or kill that it may not have answered,
            oldest first.
        lost_at_ms: The listening time at which each disconnected or stalled agent becomes
            unreachable.
        awaited: Those of them that have not connected to this leader yet.
        skipped: The number of absent agents that the current pass over them has left unmarked.
        past_brake, confirmed_lost, next_give_up_ms: The state of `brake.py`.
        braking_since_ms: The listening time at which the brake engaged, or None.
        is_brake_reported: Whether operators are told that the brake is engaged.
        is_held: Whether the brake protects agents for longer than a moment, or stalled ones.
        recovered_by_ms: The listening time until which they may return after that, or None.
        to_exclude: Lost agents whose tasks must stop counting in the fair shares.
        marking: Agents with a pending `MarkAgentUnreachable` proposal.
        stalled: The connected agents that cannot start tasks, each with the reason.
        registering: The other connected agents that are not ready for tasks yet.
        announced_stalls: The reasons that operators were last told. They survive a reconnection.
        stalls_held_until_ms: The listening time until which the brake protects stalled agents.
        grace_until_ms: The listening time before which no instance is replaced, because agents are
            still reconnecting after a failover or a partition.
        unrecorded: Agents whose absence may differ from the registry's, oldest change first, each
            with the listening time at which to record it.
        challenges: The waiting hello for each id.
        unconfirmed_moves: For absent agents, the address at which their disk has appeared.
        rejections: For absent agents, why the registry has refused their latest registration.
        foreign: When each agent of another cluster was last refused, by its address or id.
        audits: The agents whose results are being verified.
        uninvited: The links in standby that have not been asked for their hello, oldest first.
        held_orders: The orders for each of the other links in standby.
        invited_ms: When links were last invited in the background.
        without_rules: The links that have not been sent the latest access rules.
    """

    links: OrderedDict[LinkId, AgentLink] = field(default_factory=OrderedDict)
    link_of: dict[AgentId, AgentLink] = field(default_factory=dict)
    lost_at_ms: dict[AgentId, int] = field(default_factory=dict)
    to_exclude: dict[AgentId, None] = field(default_factory=dict)
    marking: set[AgentId] = field(default_factory=set)
    unanswered: dict[LinkId, tuple[int, int]] = field(default_factory=dict)
    ordered_ms: OrderedDict[LinkId, int] = field(default_factory=OrderedDict)
    awaited: set[AgentId] = field(default_factory=set)
    past_brake: set[AgentId] = field(default_factory=set)
    confirmed_lost: set[AgentId] = field(default_factory=set)
    next_give_up_ms: int = -(1 << 62)
    braking_since_ms: int | None = None
    is_brake_reported: bool = False
    is_held: bool = False
    recovered_by_ms: int | None = None
    skipped: int = 0
    stalled: dict[AgentId, str] = field(default_factory=dict)
    registering: set[AgentId] = field(default_factory=set)
    announced_stalls: dict[AgentId, str] = field(default_factory=dict)
    stalls_held_until_ms: int = -(1 << 62)
    grace_until_ms: int = -(1 << 62)
    unrecorded: dict[AgentId, int] = field(default_factory=dict)
    challenges: dict[AgentId, Challenge] = field(default_factory=dict)
    unconfirmed_moves: dict[AgentId, str] = field(default_factory=dict)
    rejections: dict[AgentId, str] = field(default_factory=dict)
    foreign: dict[str, int] = field(default_factory=dict)
    audits: dict[AgentId, ResultAudit] = field(default_factory=dict)
    uninvited: OrderedDict[LinkId, None] = field(default_factory=OrderedDict)
    held_orders: dict[LinkId, list[Order]] = field(default_factory=dict)
    invited_ms: int = -(1 << 62)
    without_rules: dict[LinkId, None] = field(default_factory=dict)
    _last_ping_ms: int = -(1 << 62)

    def connect(self, link: AgentLink) -> AgentLink | None:
        """Make this the agent's link, and return the link that it replaces."""
        former = self.link_of.get(link.agent_id)
        if former is not None:
            self._remove(former.link_id)
        self.links[link.link_id] = link
        self.link_of[link.agent_id] = link
        self.awaited.discard(link.agent_id)
        self.unconfirmed_moves.pop(link.agent_id, None)
        return former

    def forget_absence(self, agent_id: AgentId) -> None:
        self.lost_at_ms.pop(agent_id, None)
        self.stalled.pop(agent_id, None)
        self.announced_stalls.pop(agent_id, None)
        self.unconfirmed_moves.pop(agent_id, None)
        self.rejections.pop(agent_id, None)
        for agents in (self.awaited, self.registering, self.past_brake, self.confirmed_lost):
            agents.discard(agent_id)

    def disconnect(self, link_id: LinkId, lost_at_ms: int) -> AgentLink | None:
        """Remove a link and return it, or return None if another link has replaced it."""
        link = self._remove(link_id)
        if link is None:
            return None
        del self.link_of[link.agent_id]
        self.stalled.pop(link.agent_id, None)
        self.registering.discard(link.agent_id)
        self.lost_at_ms.setdefault(link.agent_id, lost_at_ms)  # A stalled agent has a deadline.
        return link

    def _remove(self, link_id: LinkId) -> AgentLink | None:
        self.uninvited.pop(link_id, None)
        self.held_orders.pop(link_id, None)
        self.without_rules.pop(link_id, None)
        self.ordered_ms.pop(link_id, None)
        return self.links.pop(link_id, None)

    def schedule_ping(self, link: AgentLink, earliest_ms: int) -> None:
        """Give a link the next free time for a ping. So intervals grow, and the rate does not."""
        latest_ms = earliest_ms + MS_PER_AGENT * len(self.links)  # Closed links leave gaps.
        free_ms = max(earliest_ms, min(self._last_ping_ms + MS_PER_AGENT, latest_ms))
        link.ping_at_ms = self._last_ping_ms = max(self._last_ping_ms, free_ms)
        self.links.move_to_end(link.link_id)

    def short_of_space(self) -> frozenset[AgentId]:
        """Return the agents that accept no new tasks because their disk is nearly full."""
        return frozenset(
            a for a, link in self.link_of.items() if link.is_short_of_space and not link.is_stopping
        )

    @property
    def are_many_awaited(self) -> bool:
        """Whether this leader is still taking over a large cluster."""
        return len(self.awaited) > MANY_AWAITED

    @property
    def working_count(self) -> int:
        """The number of agents that are registered and not stalled."""
        return len(self.link_of) - len(self.stalled) - len(self.registering)

    def is_in_standby(self, link_id: LinkId) -> bool:
        return link_id in self.uninvited or link_id in self.held_orders

    def is_working(self, agent_id: AgentId) -> bool:
        """Return whether the agent is connected and not stalled."""
        return agent_id in self.link_of and agent_id not in self.stalled

    def refuses_tasks(self, agent_id: AgentId) -> bool:
        """Return whether the agent is connected, but has said that it cannot take work."""
        link = self.link_of.get(agent_id)
        if link is None:
            return False
        is_unfit = link.is_short_of_space or link.is_shrunk or agent_id in self.stalled
        return is_unfit or link.is_stopping

    def active_link(self, agent_id: AgentId) -> AgentLink | None:
        link = self.link_of.get(agent_id)
        if link is None or not (link.stage is LinkStage.ACTIVE or link.is_presumed):
            return None
        return link


StreamId = NewType("StreamId", int)


@dataclass(frozen=True, slots=True)
class ProposedUpdate:
    """An UPDATE_FRAMEWORK call that is waiting to be committed.

    Attributes:
        request: The id of the request to respond to.
        suppressed: The roles for which the framework gets no offers after this update.
    """

    request: int
    suppressed: frozenset[str]


@dataclass(frozen=True, slots=True)
class BatchedResponse:
    """A response that is sent in batches.

    Attributes:
        items: The items that remain to be processed.
        respond: A function that takes an item and the time, and returns effects.
    """

    items: Iterator[Any]
    respond: Callable[[Any, int], list[Any]]


@dataclass(slots=True)
class OfferBackoff:
    """The backoff state of a framework that has ignored its latest offers.

    Attributes:
        times: How many times in a row. Offers that were outstanding together count once.
        counted_ms: When `times` was last incremented.
        ignored: The last ignored offer by role and agent. These are not offered again for a while.
    """

    times: int = 0
    counted_ms: int = -1
    ignored: dict[tuple[str, AgentId], OfferId] = field(default_factory=dict)


@dataclass(slots=True)
class FrameworkStream:
    """The leader's state for one subscription stream.

    Attributes:
        suppressed: The roles for which offers were suppressed when the framework subscribed.
        user: The user who subscribed the framework, or "" if unidentified.
        is_enrolled: Whether the user has a certificate.
        subscription: The registry's counter for this subscription, or 0 until it is admitted.
        is_leaving: Whether the framework requested its teardown, so a disconnection is expected.
        launched_ms: The time of its latest launch, or None.
        answered_ms: The time of its latest response to an offer, or None.
        updates: The pending framework updates, in order.
        batched_responses: The responses still to be sent. The first one is in progress.
        undelivered: Tasks whose status updates are still in `batched_responses`. Newer updates for
            them must wait, to preserve the order.
    """

    stream_id: StreamId
    framework_id: FrameworkId
    suppressed: frozenset[str]
    heartbeat_ms: int
    user: str = ""
    is_enrolled: bool = False
    subscription: int = 0
    is_leaving: bool = False
    launched_ms: int | None = None
    answered_ms: int | None = None
    updates: deque[ProposedUpdate] = field(default_factory=deque)
    batched_responses: deque[BatchedResponse] = field(default_factory=deque)
    undelivered: dict[TaskId, None] = field(default_factory=dict)


@dataclass(slots=True)
class FrameworkPresence:
    """The streams and failover deadlines of all frameworks.

    Attributes:
        streams: All open streams, including those that are still subscribing.
        stream_of: The current stream of each subscribed framework.
        removed_at_ms: The listening time at which each disconnected framework is removed.
        backoffs: The frameworks that ignore offers. An entry survives a reconnection.
        answered: The frameworks that have ever responded to an offer from this leader.
    """

    streams: dict[StreamId, FrameworkStream] = field(default_factory=dict)
    stream_of: dict[FrameworkId, FrameworkStream] = field(default_factory=dict)
    removed_at_ms: dict[FrameworkId, int] = field(default_factory=dict)
    backoffs: dict[FrameworkId, OfferBackoff] = field(default_factory=dict)
    answered: set[FrameworkId] = field(default_factory=set)

    def subscribed(self, stream_id: StreamId) -> FrameworkStream | None:
        """Return the stream if it is the current one of its framework, otherwise None."""
        stream = self.streams.get(stream_id)
        if stream is None or self.stream_of.get(stream.framework_id) is not stream:
            return None
        return stream

    def subscribe(self, stream: FrameworkStream) -> FrameworkStream | None:
        """Make this the framework's current stream, and return the one that it replaces."""
        former = self.stream_of.get(stream.framework_id)
        if former is not None:
            del self.streams[former.stream_id]
        self.stream_of[stream.framework_id] = stream
        self.removed_at_ms.pop(stream.framework_id, None)
        return former

    def disconnect(self, stream_id: StreamId) -> FrameworkStream | None:
        """Remove a stream, and return it if it was the current one of its framework."""
        stream = self.streams.pop(stream_id, None)
        if stream is None or self.stream_of.get(stream.framework_id) is not stream:
            return None
        del self.stream_of[stream.framework_id]
        return stream
