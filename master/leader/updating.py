"""Handles UPDATE_FRAMEWORK: changes a subscribed framework without a new subscription."""

from collections import deque

from master.leader.effects import LeaderEffect, SendOrder
from master.leader.events import CommandDecided, FrameworkUpdateRequested
from master.leader.long_answers import answer_each
from master.leader.offering import resume_offers_to, withdraw_lost_roles
from master.leader.proposing import propose
from master.leader.requests import NOT_SUBSCRIBED, answer_request
from master.leader.state import LeaderState
from master.presence.frameworks import FrameworkStream, ProposedUpdate
from master.registry.ended import truncate_framework_info
from master.registry.frameworks import AdmitFramework
from master.registry.outcome import refused
from trimast.model.agent_link import FrameworkChanged
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import AgentId, TaskId, TaskKey
from trimast.model.refusal import RefusalReason, Refused


def on_framework_update_requested(
    state: LeaderState, event: FrameworkUpdateRequested, now_ms: int
) -> list[LeaderEffect]:
    stream = state.frameworks.subscribed(event.stream_id)
    if stream is None:
        return answer_request(event.request, NOT_SUBSCRIBED)
    known = state.registry.frameworks[stream.framework_id].info
    fault = _fault_of_update(known, event.info)
    if fault is not None:
        return answer_request(event.request, refused(RefusalReason.INVALID, fault))
    stream.updates.append(ProposedUpdate(event.request, event.suppressed))
    # For the registry, an update is a new admission with other settings.
    admission = AdmitFramework(stream.framework_id, event.info)
    return [propose(state, admission, now_ms, stream.stream_id)]


def on_framework_updated(
    state: LeaderState, stream: FrameworkStream, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    update = stream.updates.popleft()
    if isinstance(event.outcome, Refused):
        return answer_request(update.request, event.outcome)
    framework = state.registry.frameworks[stream.framework_id]
    stream.subscription = framework.subscription
    effects = withdraw_lost_roles(state, stream.framework_id, now_ms)
    resume_offers_to(state, stream.framework_id, update.suppressed, now_ms)
    effects += _tell_agents(state, stream, now_ms)
    return [*effects, *answer_request(update.request, event.outcome)]


def _tell_agents(state: LeaderState, stream: FrameworkStream, now_ms: int) -> list[LeaderEffect]:
    """Those with its tasks, a few at a time. One that is away learns it with its next task."""
    framework_id = stream.framework_id
    order = FrameworkChanged(
        framework_id, truncate_framework_info(state.registry.frameworks[framework_id].info)
    )
    told: set[AgentId] = set()

    def tell(task_id: TaskId, _now_ms: int) -> list[LeaderEffect]:
        task = state.registry.tasks.get(TaskKey(framework_id, task_id))
        if task is None or task.agent_id in told:
            return []
        told.add(task.agent_id)
        link = state.agents.active_link(task.agent_id)
        return [] if link is None else [SendOrder(link.link_id, order)]

    return answer_each(stream, state.registry.task_ids_of(framework_id), tell, now_ms)


def abandon_updates(stream: FrameworkStream) -> list[LeaderEffect]:
    """Answer pending updates of a stream that has ended: their result will not be known here."""
    outcome = refused(RefusalReason.FRAMEWORK_UNKNOWN, "Framework is no longer subscribed")
    updates, stream.updates = stream.updates, deque()
    return [effect for update in updates for effect in answer_request(update.request, outcome)]


def _fault_of_update(known: FrameworkInfo, wanted: FrameworkInfo) -> str | None:
    """Running tasks were started with the old values, so these fields cannot change."""
    for name in ("principal", "user", "checkpoint"):
        if getattr(known, name) != getattr(wanted, name):
            return f"Updating 'FrameworkInfo.{name}' is unsupported"
    return None
