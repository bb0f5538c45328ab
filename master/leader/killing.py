"""Handles requests of frameworks and operators to kill a task."""

from master.leader.effects import LeaderEffect, SendOrder
from master.leader.events import KillRequested, ReconciliationRequested
from master.leader.proposing import propose
from master.leader.reconciling import on_reconciliation_requested
from master.leader.requests import NOT_SUBSCRIBED, respond_to_request
from master.leader.state import LeaderState
from master.registry.outcome import Outcome
from master.registry.tasks import RequestKill
from trimast.model.agent_link import KillTask
from trimast.model.ids import TaskKey
from trimast.model.refusal import Refused


def on_kill_requested(state: LeaderState, event: KillRequested, now_ms: int) -> list[LeaderEffect]:
    stream = state.frameworks.subscribed(event.stream_id)
    if stream is None:
        return respond_to_request(event.request, NOT_SUBSCRIBED)
    key = TaskKey(stream.framework_id, event.task_id)
    if key in state.accepted:
        state.accepted[key] = True
        return respond_to_request(event.request)
    task = state.registry.tasks.get(key)
    is_alive = task is not None and not task.state.is_terminal
    if not is_alive and key not in state.launching:
        # No such task is running, so respond with its last known state.
        asked = ReconciliationRequested(event.stream_id, ((event.task_id, event.agent_id),))
        known = on_reconciliation_requested(state, asked, now_ms)
        return known + respond_to_request(event.request)
    # If its launch is still being decided, the log decides the launch first.
    return [propose(state, RequestKill(*key, event.grace_ms), now_ms, event.request)]


def on_kill_decided(
    state: LeaderState, command: RequestKill, outcome: Outcome
) -> list[LeaderEffect]:
    if isinstance(outcome, Refused):
        return []  # The task has already terminated, and its status update says so.
    task = state.registry.tasks[TaskKey(command.framework_id, command.task_id)]
    link = state.agents.active_link(task.agent_id)
    if link is None:
        return []  # The order is in the registry, and is sent when the agent reconnects.
    return [
        SendOrder(link.link_id, KillTask(command.framework_id, command.task_id, command.grace_ms))
    ]
