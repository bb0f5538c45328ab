"""Kills, pauses and resumes tasks and task groups."""

from typing import Final

from trimast.agent.core import effects as fx
from trimast.agent.core.effects import AgentEffect, PauseProcess, SendToExecutor
from trimast.agent.core.events import KillTasks, PauseTasks, ProcessPaused
from trimast.agent.core.executor_messages import EndTask
from trimast.agent.core.log_effects import OrderRefusal, RefuseOrder
from trimast.agent.core.state import AgentState, Stamps
from trimast.agent.core.tasks.cuts import cut_range
from trimast.agent.core.tasks.reports import finish_task, make_report, write_report
from trimast.agent.core.tasks.task import Kill, Phase, RangeStage, Task
from trimast.agent.core.timers import Timer, TimerKind
from trimast.model.ids import JOBS, ExecutorKey
from trimast.model.jobs.choices import STOPPED_UPLOAD_MS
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
            effects += cut_range(state, task)
        elif task.is_live:
            if task.metadata.executor_id is not None and task.phase in _DELIVERED:
                effects += _ask_executor(state, task, kill.grace_ms, now_ms)
                continue
            grace_ms = kill.grace_ms
            if grace_ms is None:
                grace_ms = grace_of(state, task)
            effects += kill_task(state, task, grace_ms, stamps, now_ms, reports_killed=True)
    return effects


def kill_task(
    state: AgentState,
    task: Task,
    grace_ms: int,
    stamps: Stamps,
    now_ms: int,
    *,
    reports_killed: bool,
) -> list[fx.AgentEffect]:
    """Terminate a task. If it is killed twice, the earlier deadline applies."""
    is_waiting = task.metadata.executor_id is not None and task.phase is Phase.STARTING
    if task.phase is Phase.ACCEPTED or is_waiting:
        return _kill_unstarted(state, task, stamps, reports_killed)
    is_first = task.kill is None
    due_ms = now_ms + grace_ms
    if task.kill is None:
        task.kill = Kill(due_ms, reports_killed)
    else:
        task.kill.due_ms = min(task.kill.due_ms, due_ms)
        task.kill.reports_killed = task.kill.reports_killed or reports_killed
    if task.phase is Phase.STARTING:
        if not is_first:
            return []
        # If its process starts anyway, `terminate_started` terminates it.
        return [fx.CancelStart(task.key, task.fence)]
    if task.phase is Phase.UPLOADING:
        return [fx.LimitUpload(task.key, task.fence, grace_ms)]
    if task.phase is Phase.RECOVERING:
        return []  # `terminate_started` handles the process once it is found.
    if task.range_stage is RangeStage.CUT and task.metadata.results is not None:
        return [fx.LimitUpload(task.key, task.fence, STOPPED_UPLOAD_MS)]
    if task.range_stage is not None:
        return cut_range(state, task)  # Another member may be running.
    effects: list[fx.AgentEffect] = []
    if is_first:
        effects.append(_terminate(task, task.kill))
    return effects + force_when_due(state, task, now_ms)


def terminate_started(state: AgentState, task: Task, now_ms: int) -> list[fx.AgentEffect]:
    """Terminate a process that just started or was found, if its task was killed meanwhile."""
    if task.kill is None:
        return []
    return [_terminate(task, task.kill), *force_when_due(state, task, now_ms)]


def on_kill_due(task: Task) -> list[fx.AgentEffect]:
    assert task.kill is not None
    return [fx.KillProcess(*task.process)]


def force_when_due(state: AgentState, task: Task, now_ms: int) -> list[fx.AgentEffect]:
    """Send SIGKILL if the grace period is over, and otherwise set the timer for it."""
    assert task.kill is not None
    if task.kill.due_ms <= now_ms:
        return on_kill_due(task)
    state.timers.set(Timer(TimerKind.KILL, task.key), task.kill.due_ms)
    return []


def _terminate(task: Task, kill: Kill) -> fx.AgentEffect:
    is_batch = task.key.framework_id == JOBS and not task.metadata.is_service
    number = task.metadata.kill_signal
    return fx.TerminateProcess(*task.process, kill.reports_killed, number, spares_workers=is_batch)


def _kill_unstarted(
    state: AgentState, task: Task, stamps: Stamps, reports_killed: bool
) -> list[fx.AgentEffect]:
    if reports_killed:
        task_state = TaskState.KILLED
        reason = StatusReason.TASK_KILLED_DURING_LAUNCH
        message = "Killed before it was started"
    else:
        task_state = TaskState.DROPPED
        reason = StatusReason.AGENT_RESTARTED
        message = "The agent was stopped"
    return finish_task(state, stamps, task, task_state, reason=reason, message=message)


def grace_of(state: AgentState, task: Task) -> int:
    """Return a task's grace period in milliseconds, or the agent's default if it has none."""
    requested_ms = task.metadata.kill_grace_ms
    if requested_ms is None:
        return state.rules.kill_grace_ms
    return requested_ms


def _ask_executor(
    state: AgentState, task: Task, grace_ms: int | None, now_ms: int
) -> list[fx.AgentEffect]:
    """Let the executor kill its task. If it is not subscribed, it is asked once it subscribes.

    Args:
        grace_ms: None for the task's own, which the executor knows.
    """
    assert task.metadata.executor_id is not None
    executor = state.executors[ExecutorKey(task.key.framework_id, task.metadata.executor_id)]
    task.kill = task.kill or Kill(now_ms, reports_killed=True)
    if executor.stream_id is None or task.phase is not Phase.RUNNING:
        return []
    message = EndTask(task.key.task_id, grace_ms)
    return [SendToExecutor(executor.key, executor.stream_id, message)]


# Task groups. If one task fails or is killed, the agent kills the rest of its group, unless the
# tasks were delivered to a custom executor, which is then responsible for them.


def kill_broken_groups(state: AgentState, stamps: Stamps, now_ms: int) -> list[AgentEffect]:
    """Kill the remaining tasks of broken groups. This is called after every event."""
    effects: list[AgentEffect] = []
    while state.broken_groups:
        name = state.broken_groups.pop()
        rest = [
            task
            for task in state.tasks.values()
            if task.group == name or (task.launched_with == name and not task.is_dispatched)
        ]
        for task in rest:
            if task.is_live and task.kill is None:
                grace_ms = grace_of(state, task)
                effects += kill_task(state, task, grace_ms, stamps, now_ms, reports_killed=True)
    return effects


PAUSED = "Paused"
RESUMED = "Resumed"


def on_pause_tasks(state: AgentState, order: PauseTasks, epoch: int) -> list[AgentEffect]:
    effects: list[AgentEffect] = []
    for pause in order.tasks:
        task = state.tasks.get(pause.key)
        if task is None:
            effects.append(RefuseOrder(OrderRefusal.TASK_UNKNOWN, epoch, pause.key))
        elif task.phase is not Phase.RUNNING or task.kill is not None:
            effects.append(RefuseOrder(OrderRefusal.NOT_RUNNING, epoch, pause.key, task.fence))
        else:
            effects.append(PauseProcess(*task.process, pause.paused))
    return effects


def on_process_paused(state: AgentState, event: ProcessPaused, stamps: Stamps) -> list[AgentEffect]:
    """Report a pause or resume as RUNNING with a message, because Mesos has no paused state."""
    task = state.tasks[event.key]
    assert task.fence == event.fence
    if task.phase is not Phase.RUNNING or task.is_paused == event.paused:
        return []
    task.is_paused = event.paused
    message = PAUSED if event.paused else RESUMED
    report = make_report(state, stamps, task, TaskState.RUNNING, message=message)
    return write_report(state, task, report)
