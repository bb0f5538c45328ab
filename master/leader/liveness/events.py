"""The events that change the status of one agent."""

from collections.abc import Mapping

from msgspec import Struct

from trimast.master.leader.liveness.links import AgentLink
from trimast.master.leader.liveness.states import Condition, Move, OutageCause, Rejection


class FoundWaiting(Struct, frozen=True):
    """The agent has waited at this master during the election, and is unchanged."""

    link: AgentLink


class HelloReceived(Struct, frozen=True):
    """The agent has opened a link, which replaces any other.

    Attributes:
        has_recorded_outage: Whether the registry has an outage of the agent.
    """

    link: AgentLink
    conditions: Mapping[Condition, str]
    has_recorded_outage: bool = False


class AdmissionCommitted(Struct, frozen=True):
    """The registry counts the agent as reachable. Its link may have closed in the meantime."""


class InventoryRequested(Struct, frozen=True):
    """The agent was welcomed, but its tasks may differ from those in the registry."""


class TasksSynced(Struct, frozen=True):
    """The agent was welcomed, and the leader knows which tasks it has."""


class ConditionRaised(Struct, frozen=True):
    condition: Condition
    detail: str = ""


class ConditionCleared(Struct, frozen=True):
    condition: Condition


class LinkClosed(Struct, frozen=True):
    """Either side has closed the link.

    Attributes:
        unresponsive_ms: For how long the agent had already failed to respond.
        rejection: The refusal for which the leader has closed the link, or None.
    """

    cause: OutageCause = OutageCause.DISCONNECTION
    unresponsive_ms: int = 0
    rejection: Rejection | None = None


class MoveDetected(Struct, frozen=True):
    """The agent's disk has appeared on another machine, which may not take over yet."""

    move: Move


class MarkingProposed(Struct, frozen=True):
    """The leader has proposed to mark the agent unreachable."""


class MarkingDecided(Struct, frozen=True):
    """That proposal was committed or refused."""


class LossConfirmed(Struct, frozen=True):
    """An operator has released the brake during the agent's outage."""


class AgentForgotten(Struct, frozen=True):
    """The agent has neither a link nor a record in the registry."""


AgentEvent = (
    FoundWaiting
    | HelloReceived
    | AdmissionCommitted
    | InventoryRequested
    | TasksSynced
    | ConditionRaised
    | ConditionCleared
    | LinkClosed
    | MoveDetected
    | MarkingProposed
    | MarkingDecided
    | LossConfirmed
    | AgentForgotten
)
