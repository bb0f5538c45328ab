"""Creates the status updates that originate in the master. They are never acknowledged."""

from msgspec.structs import replace

from master.leader.effects import LeaderEffect, SendUpdate
from master.leader.state import LeaderState
from master.registry.records import unreachable_since_ms
from trimast.model.ids import AgentId, FrameworkId, TaskId
from trimast.model.status_update import StatusReason, StatusSource, StatusUpdate
from trimast.model.task_lifecycle import TaskState


def master_update(
    state: LeaderState,
    now_ms: int,
    framework_id: FrameworkId,
    task_id: TaskId,
    agent_id: AgentId | None,
    task_state: TaskState,
    reason: StatusReason,
    message: str,
) -> StatusUpdate:
    is_unreachable = task_state is TaskState.UNREACHABLE
    agent = state.registry.agents.get(agent_id) if agent_id and is_unreachable else None
    return StatusUpdate(
        framework_id=framework_id,
        task_id=task_id,
        agent_id=agent_id or AgentId(""),
        state=state_known_to(state, framework_id, task_state),
        source=StatusSource.MASTER,
        timestamp_ms=state.wall_ms(now_ms),
        reason=reason,
        message=message,
        unreachable_ms=unreachable_since_ms(agent),
    )


def announce_tasks(
    state: LeaderState,
    agent_id: AgentId,
    reason: StatusReason,
    message: str,
    now_ms: int,
    task_state: TaskState | None = None,
) -> list[LeaderEffect]:
    """Send an update about each live task of the agent to its framework.

    Args:
        task_state: None for the state of each task.
    """
    effects: list[LeaderEffect] = []
    for task in state.registry.tasks_of_agent(agent_id):
        stream = state.frameworks.stream_of.get(task.framework_id)
        if stream is None or task.state.is_terminal:
            continue
        shown = task_state or task.state
        key = task.framework_id, task.info.task_id
        update = master_update(state, now_ms, *key, agent_id, shown, reason, message)
        effects.append(SendUpdate(stream.stream_id, replace(update, executor_id=task.executor_id)))
    return effects


def state_known_to(
    state: LeaderState, framework_id: FrameworkId, task_state: TaskState
) -> TaskState:
    """Map newer task states to LOST for frameworks without PARTITION_AWARE, as Mesos does."""
    framework = state.registry.frameworks.get(framework_id)
    if framework is not None and framework.info.is_partition_aware:
        return task_state
    return TaskState.LOST if task_state in _FINER_THAN_LOST else task_state


_FINER_THAN_LOST = {
    TaskState.DROPPED,
    TaskState.UNREACHABLE,
    TaskState.GONE,
    TaskState.GONE_BY_OPERATOR,
    TaskState.UNKNOWN,
}
