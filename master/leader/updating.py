"""Handles UPDATE_FRAMEWORK: changes a subscribed framework without a new subscription."""

from collections import deque

from master.leader.effects import LeaderEffect, SendOrder
from master.leader.events import CommandDecided, FrameworkUpdateRequested
from master.leader.long_answers import respond_in_batches
from master.leader.offering import resume_offers_to, withdraw_lost_roles
from master.leader.proposing import propose
from master.leader.requests import NOT_SUBSCRIBED, respond_to_request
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
        return respond_to_request(event.request, NOT_SUBSCRIBED)
    known = state.registry.frameworks[stream.framework_id].info
    error = _fault_of_update(known, event.info)
    if error is not None:
        return respond_to_request(event.request, refused(RefusalReason.INVALID, error))
    stream.updates.append(ProposedUpdate(event.request, event.suppressed))
    # For the registry, an update is a new admission with other settings.
    admission = AdmitFramework(stream.framework_id, event.info)
    return [propose(state, admission, now_ms, stream.stream_id)]


def on_framework_updated(
    state: LeaderState, stream: FrameworkStream, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    update = stream.updates.popleft()
    if isinstance(event.outcome, Refused):
        return respond_to_request(update.request, event.outcome)
    framework = state.registry.frameworks[stream.framework_id]
    stream.subscription = framework.subscription
    effects = withdraw_lost_roles(state, stream.framework_id, now_ms)
    resume_offers_to(state, stream.framework_id, update.suppressed, now_ms)
    effects += _notify_agents(state, stream, now_ms)
    return [*effects, *respond_to_request(update.request, event.outcome)]


def _notify_agents(state: LeaderState, stream: FrameworkStream, now_ms: int) -> list[LeaderEffect]:
    """Send the new framework info to the agents that run its tasks, in batches.

    A disconnected agent receives it with its next task.
    """
    framework_id = stream.framework_id
    order = FrameworkChanged(
        framework_id, truncate_framework_info(state.registry.frameworks[framework_id].info)
    )
    notified: set[AgentId] = set()

    def notify(task_id: TaskId, _now_ms: int) -> list[LeaderEffect]:
        task = state.registry.tasks.get(TaskKey(framework_id, task_id))
        if task is None or task.agent_id in notified:
            return []
        notified.add(task.agent_id)
        link = state.agents.active_link(task.agent_id)
        return [] if link is None else [SendOrder(link.link_id, order)]

    return respond_in_batches(stream, state.registry.task_ids_of(framework_id), notify, now_ms)


def abandon_updates(stream: FrameworkStream) -> list[LeaderEffect]:
    """Fail the pending updates of a closed stream, whose results will not be known here."""
    outcome = refused(RefusalReason.FRAMEWORK_UNKNOWN, "Framework is no longer subscribed")
    updates, stream.updates = stream.updates, deque()
    return [effect for update in updates for effect in respond_to_request(update.request, outcome)]


def _fault_of_update(known: FrameworkInfo, wanted: FrameworkInfo) -> str | None:
    """Return an error if the update changes a field that running tasks depend on, or None."""
    for name in ("principal", "user", "checkpoint"):
        if getattr(known, name) != getattr(wanted, name):
            return f"Updating 'FrameworkInfo.{name}' is unsupported"
    return None
