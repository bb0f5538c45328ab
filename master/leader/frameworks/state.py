"""The subject of frameworks: their streams, their calls in progress, and their updates."""

from collections import deque
from collections.abc import Container
from dataclasses import dataclass, field

import msgspec

from trimast.master.leader.allocator.ledger import signed_offer_id, was_offered
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.frameworks.deliveries import Deliveries
from trimast.master.leader.presence import FrameworkStream, OfferBackoff, StreamId
from trimast.master.leader.steps import Step
from trimast.master.registry.frameworks.tasks import LaunchGroup, LaunchTask
from trimast.master.registry.records import AgentExecutorKey, Participant
from trimast.model.ids import AgentId, FrameworkId, OfferId, OperationId, TaskId, TaskKey
from trimast.model.operation import Operation
from trimast.model.resource_kind import Kind
from trimast.model.resources import Resources

OperationKey = tuple[FrameworkId, OperationId]


class Accept(msgspec.Struct):
    """An ACCEPT whose steps are being executed.

    Attributes:
        deciding: The operation that waits for the log.
        role: The role that the offers were made to.
        left: The remaining resources of the offers, which are promised during a wait.
        closed_offer: An offer that was no longer open, in which case the steps use the agent's
            free resources. None if all offers were valid.
        request: The request that waits for all steps to finish, or 0 for none.
        is_recorded: Whether its tasks are in `Frameworks.accepted`.
        reserved_kinds: What its steps have reserved so far, as they name it.
    """

    stream_id: StreamId
    framework_id: FrameworkId
    role: str
    agent_id: AgentId
    steps: deque[Step]
    left: Resources
    refuse_ms: int
    deciding: Operation | None = None
    closed_offer: OfferId | None = None
    request: int = 0
    is_recorded: bool = False
    reserved_kinds: set[Kind] = msgspec.field(default_factory=set)

    @property
    def holder(self) -> Participant:
        return Participant(self.framework_id, self.role)


class IdleExecutor(msgspec.Struct, frozen=True):
    """An executor without tasks, and the offers that were open when its last task finished."""

    resources: Resources
    offer_ids: tuple[OfferId, ...]


@dataclass(eq=False)
class Frameworks(LeaderContext):
    """The leader's memory of all frameworks.

    Attributes:
        reserved_agents: The agents that the scheduler keeps for a job.
        streams: All open streams, including those that are still subscribing.
        stream_of: The current stream of each subscribed framework.
        removed_at_ms: The listening time at which each disconnected framework is removed.
        backoffs: The frameworks that ignore offers. An entry survives a reconnection.
        answered: The frameworks that have ever responded to an offer from this leader.
        launching: The launches that the log has not decided yet.
        killed_launches: Those among them after which a kill has been proposed.
        idle_executors: The executors whose resources are kept out of offers, by agent.
        accepts: The ACCEPT calls that wait for the log, by correlation id.
        paused_accepts: The ids of those that only wait for a later event loop iteration.
        accepted: The tasks of queued launches, and whether each should be killed instead.
        acknowledged: The uuid of each terminal update whose acknowledgement is yet to be decided.
        deliveries: The unacknowledged status updates.
        operation_deliveries: The unacknowledged operation results.
        retiring: The tasks of removed frameworks that must still be killed or forgotten.
    """

    reserved_agents: Container[AgentId]
    streams: dict[StreamId, FrameworkStream] = field(default_factory=dict)
    stream_of: dict[FrameworkId, FrameworkStream] = field(default_factory=dict)
    removed_at_ms: dict[FrameworkId, int] = field(default_factory=dict)
    backoffs: dict[FrameworkId, OfferBackoff] = field(default_factory=dict)
    answered: set[FrameworkId] = field(default_factory=set)
    launching: dict[TaskKey, LaunchTask | LaunchGroup] = field(default_factory=dict)
    killed_launches: set[TaskKey] = field(default_factory=set)
    idle_executors: dict[AgentId, dict[AgentExecutorKey, IdleExecutor]] = field(
        default_factory=dict
    )
    accepts: dict[int, Accept] = field(default_factory=dict)
    paused_accepts: deque[int] = field(default_factory=deque)
    accepted: dict[TaskKey, bool] = field(default_factory=dict)
    acknowledged: dict[TaskKey, bytes] = field(default_factory=dict)
    deliveries: Deliveries[TaskKey] = field(default_factory=Deliveries)
    operation_deliveries: Deliveries[OperationKey] = field(default_factory=Deliveries)
    retiring: dict[FrameworkId, deque[TaskId]] = field(default_factory=dict)
    _accepts_begun: int = 0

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

    def new_framework_id(self) -> FrameworkId:
        return FrameworkId(self.shared.new_id("F"))

    def wait_for_decision(self, accept: Accept) -> int:
        """Remember a waiting ACCEPT, and return the correlation id for its proposal."""
        self._accepts_begun += 1
        self.accepts[self._accepts_begun] = accept
        return self._accepts_begun

    def new_offer_id(self, taker: Participant, agent_id: AgentId) -> OfferId:
        return signed_offer_id(self.shared.new_id("O"), taker, agent_id, self._offer_secrets[0])

    def role_of_offer(
        self, offer_id: OfferId, framework_id: FrameworkId, agent_id: AgentId
    ) -> str | None:
        """Return the role for which any leader made this offer, or None if none did."""
        for role in self.registry.frameworks[framework_id].info.roles:
            taker = Participant(framework_id, role)
            if self.was_offered(offer_id, taker, agent_id):
                return role
        return None

    def was_offered(self, offer_id: OfferId, taker: Participant, agent_id: AgentId) -> bool:
        """Return whether any leader made this offer."""
        return was_offered(offer_id, taker, agent_id, self._offer_secrets)

    @property
    def _offer_secrets(self) -> tuple[bytes, ...]:
        """The encrypted keys of the certificate authority, which only masters ever see."""
        authorities = self.registry.access.authorities
        return tuple(authority.sealed_key for authority in authorities) or (b"",)
