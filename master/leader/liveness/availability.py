"""Decides why an agent gets no new tasks, from its record in the registry and its status.

Placement, `trimast explain`, listings, `trimast status` and the metrics all read these tables.
"""

from collections.abc import Mapping
from typing import ClassVar, Final

from msgspec import Struct

from trimast.master.leader.liveness.states import AgentStatus, Condition, Connection
from trimast.master.registry.records import AgentRecord
from trimast.model.disk_use import DISK_USE_REMEDY
from trimast.model.refusal import RefusalReason
from trimast.model.status import STALL_REMEDY


class Unavailability(Struct, frozen=True):
    """A reason why an agent gets no new tasks of any job.

    Attributes:
        name: Its label in metrics, which must not change once it is released.
        description: The end of the sentences "the agent is ..." and "two agents are ...".
        remedy: What an operator can do, as a template with `{agent_id}` and `{incarnation}`. It is
            None if the agent's state in listings says all that the leader knows.
    """

    is_permanent: ClassVar[bool] = False

    name: str
    description: str
    remedy: str | None = None


_CONDITION_ROWS: Final = (
    Unavailability(Condition.STALLED, "stalled", STALL_REMEDY),
    Unavailability(Condition.STOPPING, "stopping", "wait until it has exited, and start it again"),
    Unavailability(
        Condition.SHRUNK,
        "registering again with fewer resources",
        "wait until it has reported the tasks from before its restart",
    ),
    Unavailability(Condition.SHORT_OF_SPACE, "short of disk space", DISK_USE_REMEDY),
    Unavailability(
        Condition.UNHEALTHY,
        "unhealthy",
        "repair that on its machine; the agent returns when its health_check passes",
    ),
)
CONDITIONS: Final = {Condition(row.name): row for row in _CONDITION_ROWS}
"""Every condition. The first that applies is shown."""

STOPPED: Final = Unavailability("stopped", "stopping or stopped")
UNREACHABLE: Final = Unavailability("unreachable", "unreachable")
DRAINING: Final = Unavailability("draining", "draining")
REGISTERING: Final = Unavailability(
    "registering",
    "registering",
    "wait until it has reported its tasks; if this lasts, check its log and its disk",
)
REJECTED: Final = Unavailability(
    "rejected",
    "rejected by the leader",
    "it retries by itself; if that does not help, look for errors in the log of the leader",
)
"""A rejection whose code has no row of its own. All rejections have this name."""
_POSTPONED_MOVE: Final = Unavailability(
    REJECTED.name,
    "rejected on another machine while the former one may return",
    "wait: the new machine takes over after the agent timeout; if it is a copy, stop it",
)
_UNCONFIRMED_MOVE: Final = Unavailability(
    REJECTED.name,
    "rejected until a move to another machine is confirmed",
    "if that is the same disk and not an older copy, restart the agent there with the setting "
    'moved_from = "{incarnation}"; on a copy: trimast agent reset',
)
_REJECTIONS: Final[Mapping[RefusalReason, Unavailability]] = {
    RefusalReason.NOT_ENOUGH_RESOURCES: Unavailability(
        REJECTED.name,
        "rejected for having too few resources",
        "restart it with its former resources, and drain it and release its reservations before "
        "you reduce them; or give up its tasks and results: trimast agent remove {agent_id}",
    ),
    RefusalReason.NOT_ALLOWED: Unavailability(
        REJECTED.name,
        "rejected after a removal",
        "on its machine, run trimast join with a new token",
    ),
}
UNAVAILABILITY_NAMES: Final = tuple(
    row.name for row in (*_CONDITION_ROWS, STOPPED, UNREACHABLE, DRAINING, REGISTERING, REJECTED)
)


def find_unavailability(agent: AgentRecord, status: AgentStatus) -> Unavailability | None:
    """Return the main reason why an agent gets no new tasks, or None if it gets them."""
    # Placement asks about many agents, so the usual case comes first.
    if status.accepts_tasks and agent.is_reachable and not agent.has_announced_stop:
        return None if agent.drain is None else DRAINING
    if not status.is_registered:
        if status.move is not None and status.move.needs_confirmation:
            return _UNCONFIRMED_MOVE
        if status.move is not None and agent.is_reachable:
            return _POSTPONED_MOVE
        if status.rejection is not None:
            return _REJECTIONS.get(status.rejection.code, REJECTED)
    if agent.has_announced_stop:
        return STOPPED
    if condition := find_main_condition(status):
        return CONDITIONS[condition]
    if status.connection is Connection.SYNCING and agent.is_reachable:
        return REGISTERING
    return UNREACHABLE


def find_main_condition(status: AgentStatus) -> Condition | None:
    """Return the condition to show, or None if the agent has none or is not registered."""
    if not (status.conditions and status.is_registered):
        return None
    return next(condition for condition in CONDITIONS if condition in status.conditions)
