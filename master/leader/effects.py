"""Effects: what a leading master orders. Each is named in the imperative."""

from master.presence.frameworks import StreamId
from master.registry.command import Entry
from master.registry.outcome import Outcome
from trimast.model.agent_link import LinkId, Order
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, OfferId
from trimast.model.offer import Offer
from trimast.model.operation_update import OperationUpdate
from trimast.model.quick_values import dataclass
from trimast.model.status_update import StatusUpdate


@dataclass(frozen=True, slots=True)
class Propose:
    """
    Attributes:
        correlation_id: returned in `CommandDecided`; 0 if nothing waits for the decision.
    """

    entry: Entry
    correlation_id: int = 0


# To agents


@dataclass(frozen=True, slots=True)
class SendOrder:
    link_id: LinkId
    order: Order


@dataclass(frozen=True, slots=True)
class CloseAgentLink:
    link_id: LinkId
    reason: str


# To frameworks


@dataclass(frozen=True, slots=True)
class ConfirmSubscription:
    stream_id: StreamId
    framework_id: FrameworkId


@dataclass(frozen=True, slots=True)
class SendOffers:
    stream_id: StreamId
    offers: tuple[Offer, ...]


@dataclass(frozen=True, slots=True)
class RescindOffer:
    stream_id: StreamId
    offer_id: OfferId


@dataclass(frozen=True, slots=True)
class SendUpdate:
    """
    Attributes:
        is_repeat: sent before, but not acknowledged.
    """

    stream_id: StreamId
    update: StatusUpdate
    is_repeat: bool = False


@dataclass(frozen=True, slots=True)
class SendOperationUpdate:
    """
    Attributes:
        is_repeat: sent before, but not acknowledged.
    """

    stream_id: StreamId
    update: OperationUpdate
    is_repeat: bool = False


@dataclass(frozen=True, slots=True)
class AnnounceAgentFailure:
    stream_id: StreamId
    agent_id: AgentId


@dataclass(frozen=True, slots=True)
class AnnounceExecutorEnd:
    """
    Attributes:
        status: as returned by wait(2).
    """

    stream_id: StreamId
    agent_id: AgentId
    executor_id: ExecutorId
    status: int


@dataclass(frozen=True, slots=True)
class SendExecutorMessage:
    """A message from an executor to its framework."""

    stream_id: StreamId
    agent_id: AgentId
    executor_id: ExecutorId
    data: bytes


@dataclass(frozen=True, slots=True)
class ConfirmStates:
    """Answers a `StateCheckRequested`: updates were sent for all tasks that are in another
    state."""

    stream_id: StreamId
    number: int


@dataclass(frozen=True, slots=True)
class NotifyWhenDrained:
    """Asks for a `StreamDrained` event once all earlier messages are written to the stream."""

    stream_id: StreamId


@dataclass(frozen=True, slots=True)
class SendHeartbeat:
    stream_id: StreamId


@dataclass(frozen=True, slots=True)
class CloseFrameworkStream:
    """
    Attributes:
        error: sent to the framework before the stream ends; "" for none.
        is_refusal: the client may not run this framework.
    """

    stream_id: StreamId
    error: str = ""
    is_refusal: bool = False


# To operators, the log and the metrics


@dataclass(frozen=True, slots=True)
class AnswerOperator:
    request: int
    outcome: Outcome
    index: int


@dataclass(frozen=True, slots=True)
class LogOperation:
    """Log the result of an operation. Without an operation id the framework gets no other feedback.

    Attributes:
        fault: reason for the failure; "" on success.
    """

    framework_id: FrameworkId
    agent_id: AgentId
    kind: str
    resources: str
    fault: str = ""


@dataclass(frozen=True, slots=True)
class LogAgentLoss:
    """Log that an agent has disconnected, or has become unreachable.

    Attributes:
        tasks: number of tasks that hold resources there.
    """

    agent_id: AgentId
    hostname: str
    tasks: int
    why: str
    is_unreachable: bool = False


@dataclass(frozen=True, slots=True)
class CountOffers:
    """Count offers by their result.

    Attributes:
        fate: "accepted", "declined" or "rescinded".
    """

    fate: str
    offers: int = 1


LeaderEffect = (
    Propose
    | SendOrder
    | CloseAgentLink
    | ConfirmSubscription
    | SendOffers
    | RescindOffer
    | SendUpdate
    | SendOperationUpdate
    | AnnounceAgentFailure
    | AnnounceExecutorEnd
    | SendExecutorMessage
    | SendHeartbeat
    | ConfirmStates
    | NotifyWhenDrained
    | CloseFrameworkStream
    | AnswerOperator
    | CountOffers
    | LogOperation
    | LogAgentLoss
)
