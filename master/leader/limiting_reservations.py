"""Limits what the frameworks of one user can reserve.

Reservations outlive their frameworks and are offered to nobody else.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final

from master.leader.state import LeaderState
from master.presence.frameworks import FrameworkStream
from trimast.model.ids import AgentId
from trimast.model.operation import Operation, OperationKind
from trimast.model.resource_kind import kind_of, names_in
from trimast.model.resources import NOTHING, Resources, milli_text

KINDS_MAX: Final = 200
"""The most distinct reservations and volumes of one user on one agent.

Each one, however small, slows down every change to the agent's resources.
"""
KIND_CHARS_MAX: Final = 10_000


def validate_reservation_kinds(
    state: LeaderState, stream: FrameworkStream, agent_id: AgentId, operation: Operation
) -> str | None:
    """Return an error if this RESERVE or CREATE exceeds the limits on kinds, or None."""
    client, names = stream.client, list(names_in(operation.resources))
    if not state.registry.access.is_limited(client, is_enrolled=stream.is_enrolled):
        return None
    if max(map(len, names)) > KIND_CHARS_MAX:
        return f"its role, labels and path have more than {KIND_CHARS_MAX} characters"
    reserved = names_in(state.registry.reserved.get(agent_id, NOTHING))
    number = sum(kind_of(name).principal == client for name in reserved)
    if number + len(names) <= KINDS_MAX:
        return None
    return (
        f"{client} has {number} different reservations and volumes on {agent_id}, and {KINDS_MAX}"
        " are allowed"
    )


def validate_reservation_share(
    state: LeaderState, stream: FrameworkStream, operation: Operation
) -> str | None:
    """Return an error if this RESERVE exceeds the user's share of the cluster, or None."""
    client, percent = stream.client, state.settings.client_reserved_percent_max
    is_limited = state.registry.access.is_limited(client, is_enrolled=stream.is_enrolled)
    if percent >= 100 or not is_limited:
        return None
    # Uncommitted reservations count too, since a client can send many at once.
    deciding = [each.deciding for each in state.accepts.values() if each.deciding is not None]
    pending = [each.resources for each in deciding if each.kind is OperationKind.RESERVE]
    held = _reserved_by(client, [*state.registry.reserved.values(), *pending])
    cluster_total = Counter[str]()
    for agent in state.registry.agents.values():
        for name, milli in _amounts(agent.info.resources):
            cluster_total[name] += milli
    for name, milli in _reserved_by(client, [operation.resources]).items():
        most = cluster_total[name] * percent // 100
        if held[name] + milli > most:
            return (
                f"{client} has reserved {milli_text(held[name])} {name} on all agents, and"
                f" the limit is {milli_text(most)}, so it cannot reserve {milli_text(milli)} more"
            )
    return None


def _reserved_by(client: str, reserved: Iterable[Resources]) -> Counter[str]:
    sums = Counter[str]()
    for resources in reserved:
        for text, milli in _amounts(resources):
            kind = kind_of(text)
            if kind.principal == client:
                sums[kind.name] += milli
    return sums


def _amounts(resources: Resources) -> Iterator[tuple[str, int]]:
    """Yield the amount of each kind in thousandths. Each port or set item counts as one."""
    yield from resources.scalars
    for name, spans in resources.ranges:
        yield name, 1000 * sum(last - first + 1 for first, last in spans)
    for name, items in resources.sets:
        yield name, 1000 * len(items)
