"""Derives statuses from the state of a task's agent. The registry keeps only those of reports."""

from master.registry.records import AgentRecord, TaskRecord, unreachable_since_ms, visible_state
from trimast.model.status_update import StatusReason, StatusSource, StatusUpdate
from trimast.model.task_lifecycle import TaskState


def present_status(task: TaskRecord, agent: AgentRecord | None, wall_ms: int) -> StatusUpdate:
    """Of a live task whose agent has become unreachable, or has come back."""
    state = visible_state(task.state, agent)
    is_away = state is TaskState.UNREACHABLE
    return StatusUpdate(
        framework_id=task.framework_id,
        task_id=task.info.task_id,
        agent_id=task.agent_id,
        state=state,
        source=StatusSource.MASTER,
        timestamp_ms=wall_ms,
        reason=StatusReason.AGENT_REMOVED if is_away else StatusReason.AGENT_REREGISTERED,
        unreachable_ms=unreachable_since_ms(agent),
    )


def statuses_of(task: TaskRecord, agent: AgentRecord | None) -> tuple[StatusUpdate, ...]:
    """For listings, in which tools take the last one for the state of the task."""
    since_ms = unreachable_since_ms(agent)
    if not since_ms or task.state.is_terminal:
        return task.statuses
    return (*task.statuses, present_status(task, agent, since_ms))
