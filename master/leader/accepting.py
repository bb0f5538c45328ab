"""Handles ACCEPT: checks the offers, then executes the steps.

A launch does not fail because its offer has ended: see `ended_offers.py`.
"""

from collections import deque

from master.leader.accept_steps import run_steps
from master.leader.declining import add_filter
from master.leader.effects import CountOffers, LeaderEffect
from master.leader.ended_offers import run_on_free_resources
from master.leader.events import OffersAccepted
from master.leader.limiting_tasks import validate_task_memory
from master.leader.operation_feedback import report_failed_operation
from master.leader.proposing_launches import ids_of, reject_task, tasks_of
from master.leader.requests import NOT_SUBSCRIBED, respond_to_request
from master.leader.state import Accept, LeaderState
from master.leader.steps import InvalidOperation, TaskGroup
from master.presence.frameworks import FrameworkStream
from master.registry.records import Participant
from trimast.model.ids import AgentId, OfferId
from trimast.model.offer import Offer
from trimast.model.operation import Operation
from trimast.model.resources import total_of
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState


def on_offers_accepted(
    state: LeaderState, event: OffersAccepted, now_ms: int
) -> list[LeaderEffect]:
    stream = state.frameworks.subscribed(event.stream_id)
    if stream is None:
        return respond_to_request(event.request, NOT_SUBSCRIBED)
    ended = next((each for each in event.offer_ids if not _is_open_to(state, stream, each)), None)
    why = _validate_accept(state, stream, event)
    offers = _close_offers(state, stream, event.offer_ids)
    if why is not None:
        for offer in offers:
            state.offer_soon((offer.agent_id,), now_ms)
        return _reject_steps(state, stream, event, why, now_ms) + respond_to_request(event.request)
    agent_id = offers[0].agent_id if offers else _agent_named(event)
    assert agent_id is not None
    role = _role_of(state, stream, event.offer_ids[0], offers, agent_id)
    left = total_of(offer.resources for offer in offers)
    effects: list[LeaderEffect] = [CountOffers("accepted", len(offers))] if offers else []
    if not event.launches:  # Same as a DECLINE.
        holder = Participant(stream.framework_id, role)
        add_filter(state, stream, holder, agent_id, left, event.refuse_ms, now_ms)
        state.offer_next_round(agent_id, now_ms)
        return effects + respond_to_request(event.request)
    accept = Accept(
        stream.stream_id,
        stream.framework_id,
        role,
        agent_id,
        deque(event.launches),
        left,
        event.refuse_ms,
        ended_offer=ended,
        request=event.request,
    )
    if ended is None:
        return effects + run_steps(state, accept, now_ms)
    return effects + run_on_free_resources(state, accept, now_ms)


def _role_of(
    state: LeaderState,
    stream: FrameworkStream,
    offer_id: OfferId,
    offers: list[Offer],
    agent_id: AgentId,
) -> str:
    """Return the role that the offers were made to, whether or not they are still open."""
    if offers:
        return offers[0].role
    role = state.role_of_offer(offer_id, stream.framework_id, agent_id)
    assert role is not None
    return role


def _agent_named(event: OffersAccepted) -> AgentId | None:
    """Return the agent that the first launch names."""
    for step in event.launches:
        match step:
            case TaskInfo(agent_id=agent_id) | TaskGroup(tasks=(TaskInfo(agent_id=agent_id), *_)):
                return agent_id
            case _:
                pass
    return None


def _validate_accept(
    state: LeaderState, stream: FrameworkStream, event: OffersAccepted
) -> str | None:
    """Return why no step can be executed, as the end of a sentence, or None."""
    error = _fault_of_offers(state, stream, event)
    if error is not None:
        return f"with invalid offers: {error}"
    why = validate_task_memory(state, stream) if event.launches else None
    return None if why is None else f"while {why}"


def _reject_steps(
    state: LeaderState, stream: FrameworkStream, event: OffersAccepted, why: str, now_ms: int
) -> list[LeaderEffect]:
    effects: list[LeaderEffect] = []
    for step in event.launches:
        if isinstance(step, Operation | InvalidOperation):
            message = f"Operation {why}"
            effects += report_failed_operation(
                state, stream.framework_id, AgentId(""), step, message
            )
        else:
            message = f"Task launched {why}"
            agent_id = next((task.agent_id for task in tasks_of(step)), None)
            effects += [
                reject_task(state, stream, task_id, TaskState.DROPPED, message, now_ms, agent_id)
                for task_id in ids_of(step)
            ]
    return effects


def _close_offers(
    state: LeaderState, stream: FrameworkStream, offer_ids: tuple[OfferId, ...]
) -> list[Offer]:
    """Close the offers, even if the call is invalid, and free their resources for the steps."""
    return [
        state.ledger.close(offer_id)
        for offer_id in dict.fromkeys(offer_ids)
        if _is_open_to(state, stream, offer_id)
    ]


def _is_open_to(state: LeaderState, stream: FrameworkStream, offer_id: OfferId) -> bool:
    opened = state.ledger.open_offers.get(offer_id)
    return opened is not None and opened.offer.framework_id == stream.framework_id


def _fault_of_offers(
    state: LeaderState, stream: FrameworkStream, event: OffersAccepted
) -> str | None:
    offer_ids = event.offer_ids
    if not offer_ids:
        return "No offers specified"
    if len(set(offer_ids)) < len(offer_ids):
        return "Duplicate offer in offer list"
    is_open = {offer_id: _is_open_to(state, stream, offer_id) for offer_id in offer_ids}
    offers = [state.ledger.open_offers[each].offer for each in offer_ids if is_open[each]]
    agents = {offer.agent_id for offer in offers}
    roles = {offer.role for offer in offers}
    named = next(iter(agents), None) or _agent_named(event)
    for offer_id in offer_ids:
        if not is_open[offer_id] and (
            named is None or state.role_of_offer(offer_id, stream.framework_id, named) is None
        ):
            return f"Offer {offer_id} is no longer valid"
    if len(agents) > 1:
        return f"Aggregated offers must belong to one single agent, not to {', '.join(agents)}"
    if len(roles) > 1:
        return f"Aggregated offers must be allocated to the same role, not to {', '.join(roles)}"
    return None
