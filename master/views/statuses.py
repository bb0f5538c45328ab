"""Derives task statuses from the agent's state. The registry stores only reported ones."""

from master.registry.records import AgentRecord, TaskRecord, unreachable_since_ms, visible_state
from trimast.model.status_update import StatusReason, StatusSource, StatusUpdate
from trimast.model.task_lifecycle import TaskState


def present_status(task: TaskRecord, agent: AgentRecord | None, wall_ms: int) -> StatusUpdate:
    """Return the status of a live task whose agent has become unreachable or has returned."""
    state = visible_state(task.state, agent)
    is_unreachable = state is TaskState.UNREACHABLE
    return StatusUpdate(
        framework_id=task.framework_id,
        task_id=task.info.task_id,
        agent_id=task.agent_id,
        state=state,
        source=StatusSource.MASTER,
        timestamp_ms=wall_ms,
        reason=StatusReason.AGENT_REMOVED if is_unreachable else StatusReason.AGENT_REREGISTERED,
        unreachable_ms=unreachable_since_ms(agent),
    )


def statuses_of(task: TaskRecord, agent: AgentRecord | None) -> tuple[StatusUpdate, ...]:
    """Return a task's statuses for listings, where tools read the last one as its state."""
    since_ms = unreachable_since_ms(agent)
    if not since_ms or task.state.is_terminal:
        return task.statuses
    return (*task.statuses, present_status(task, agent, since_ms))
