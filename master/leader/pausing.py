"""Handles operators who pause or resume a task.

The order is sent to the agent once, and is not replicated. The agent reports whether the task is
paused.
"""

from master.leader.effects import AnswerOperator, LeaderEffect, SendOrder
from master.leader.events import PauseRequested
from master.leader.state import LeaderState
from master.registry.outcome import APPLIED, Outcome, refused
from trimast.model.agent_link import PauseTask
from trimast.model.ids import TaskKey
from trimast.model.refusal import RefusalReason
from trimast.model.task_lifecycle import TaskState


def on_pause_requested(state: LeaderState, event: PauseRequested) -> list[LeaderEffect]:
    task = state.registry.tasks.get(TaskKey(event.framework_id, event.task_id))
    if task is None or task.state.is_terminal:
        detail = f"framework {event.framework_id} has no running task {event.task_id}"
        return _respond(event, refused(RefusalReason.TASK_UNKNOWN, detail))
    if task.state is not TaskState.RUNNING or task.kill is not None:
        what = "being killed" if task.kill is not None else task.state.value
        detail = f"only running tasks can be paused; {event.task_id} is {what}"
        return _respond(event, refused(RefusalReason.INVALID, detail))
    link = state.agents.active_link(task.agent_id)
    if link is None:
        detail = f"agent {task.agent_id} is not connected; try again when it is"
        return _respond(event, refused(RefusalReason.INVALID, detail))
    order = SendOrder(link.link_id, PauseTask(event.framework_id, event.task_id, event.paused))
    return [order, *_respond(event, APPLIED)]


def _respond(event: PauseRequested, outcome: Outcome) -> list[LeaderEffect]:
    return [AnswerOperator(event.request, outcome, 0)]
