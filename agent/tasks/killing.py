"""Kills tasks: SIGTERM first, SIGKILL after a grace period."""

from typing import Final

from agent import effects as fx
from agent.effects import SendToExecutor
from agent.events import KillTasks
from agent.executor_messages import EndTask
from agent.held.task import Kill, Phase, Task
from agent.log_notes import OrderRefusal, RefuseOrder
from agent.reports.reporting import end_by_agent
from agent.state import AgentState, Stamps
from agent.timers import Timer, TimerKind
from trimast.model.ids import ExecutorKey
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

_DELIVERED: Final = {Phase.RUNNING, Phase.RECOVERING}


def on_kill_tasks(
    state: AgentState, order: KillTasks, epoch: int, stamps: Stamps, now_ms: int
) -> list[fx.AgentEffect]:
    effects: list[fx.AgentEffect] = []
    for kill in order.tasks:
        task = state.tasks.get(kill.key)
        if task is None:
            # The task is unknown or forgotten. If the master's registry still has it, only the
            # inventory resolves the difference.
            effects.append(RefuseOrder(OrderRefusal.TASK_UNKNOWN, epoch, kill.key))
        elif kill.unless_started:
            if task.predecessor is not None:
                effects += revoke(state, task, stamps)
        elif task.is_live:
            if task.metadata.executor_id is not None and task.phase in _DELIVERED:
                effects += _ask_executor(state, task, kill.grace_ms, now_ms)
                continue
            grace_ms = grace_of(state, task) if kill.grace_ms is None else kill.grace_ms
            effects += end_task(state, task, grace_ms, stamps, now_ms, by_order=True)
    return effects


def end_task(
    state: AgentState, task: Task, grace_ms: int, stamps: Stamps, now_ms: int, *, by_order: bool
) -> list[fx.AgentEffect]:
    """Terminate a task. If it is killed twice, the earlier deadline applies."""
    is_waiting = task.metadata.executor_id is not None and task.phase is Phase.STARTING
    if task.phase is Phase.ACCEPTED or is_waiting:
        return _end_unstarted(state, task, stamps, by_order)
    is_first = task.kill is None
    due_ms = now_ms + grace_ms
    if task.kill is None:
        task.kill = Kill(due_ms, by_order)
    else:
        task.kill.due_ms = min(task.kill.due_ms, due_ms)
        task.kill.by_order = task.kill.by_order or by_order
    if task.phase is Phase.STARTING:
        # If its process starts anyway, `terminate_started` terminates it.
        return [fx.CancelStart(task.key, task.fence)] if is_first else []
    if task.phase is Phase.RECOVERING:
        return []  # `terminate_started` handles the process once it is found.
    effects = [_terminate(task, task.kill)] if is_first else []
    return effects + force_when_due(state, task, now_ms)


def revoke(state: AgentState, task: Task, stamps: Stamps) -> list[fx.AgentEffect]:
    """Return a prefetched task to the masters, unless it is already starting."""
    if task.phase is not Phase.ACCEPTED:
        task.is_revoked = True
        return [fx.CancelStart(task.key, task.fence)]
    reason, why = StatusReason.TASK_KILLED_DURING_LAUNCH, "Revoked before it was started"
    return end_by_agent(state, stamps, task, TaskState.DROPPED, reason, why)


def terminate_started(state: AgentState, task: Task, now_ms: int) -> list[fx.AgentEffect]:
    """Terminate a process that just started or was found, if its task was killed meanwhile."""
    if task.kill is None:
        return []
    return [_terminate(task, task.kill), *force_when_due(state, task, now_ms)]


def on_kill_due(task: Task) -> list[fx.AgentEffect]:
    assert task.kill is not None
    return [fx.KillProcess(task.key, task.fence)]


def force_when_due(state: AgentState, task: Task, now_ms: int) -> list[fx.AgentEffect]:
    assert task.kill is not None
    if task.kill.due_ms <= now_ms:
        return on_kill_due(task)
    state.timers.set(Timer(TimerKind.KILL, task.key), task.kill.due_ms)
    return []


def _terminate(task: Task, kill: Kill) -> fx.AgentEffect:
    return fx.TerminateProcess(task.key, task.fence, kill.by_order)


def _end_unstarted(
    state: AgentState, task: Task, stamps: Stamps, by_order: bool
) -> list[fx.AgentEffect]:
    return end_by_agent(
        state,
        stamps,
        task,
        TaskState.KILLED if by_order else TaskState.LOST,
        StatusReason.TASK_KILLED_DURING_LAUNCH if by_order else StatusReason.AGENT_RESTARTED,
        "Killed before it was started" if by_order else "The agent was stopped",
    )


def grace_of(state: AgentState, task: Task) -> int:
    own_ms = task.metadata.kill_grace_ms
    return state.rules.kill_grace_ms if own_ms is None else own_ms


def _ask_executor(
    state: AgentState, task: Task, grace_ms: int | None, now_ms: int
) -> list[fx.AgentEffect]:
    """Let the executor kill its task. If it is not subscribed, it is asked once it subscribes.

    Args:
        grace_ms: None for the task's own, which the executor knows.
    """
    assert task.metadata.executor_id is not None
    executor = state.executors[ExecutorKey(task.key.framework_id, task.metadata.executor_id)]
    task.kill = task.kill or Kill(now_ms, by_order=True)
    if executor.stream_id is None or task.phase is not Phase.RUNNING:
        return []
    message = EndTask(task.key.task_id, grace_ms)
    return [SendToExecutor(executor.key, executor.stream_id, message)]
