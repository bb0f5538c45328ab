"""Shuts the agent down, with or without its tasks."""

from typing import Final

from trimast.agent.core.effects import AgentEffect, ExitAgent
from trimast.agent.core.events import StopRequested
from trimast.agent.core.executors.shutdown import shut_down
from trimast.agent.core.state import AgentState, PendingStop, Stamps
from trimast.agent.core.tasks.kill import grace_of, kill_task
from trimast.agent.core.tasks.reports import write_everything
from trimast.agent.core.tasks.task import Phase, Task
from trimast.agent.core.timers import Timer, TimerKind
from trimast.model import agent_link
from trimast.model.jobs.info import JOBS
from trimast.model.task_lifecycle import TaskState

COPY_EXIT_CODE: Final = 78
"""EX_CONFIG, for a refused copy of another agent. Starting it again would not help."""
GIVE_UP_AFTER_MS: Final = 5_000
"""The time beyond the grace period after which the agent exits even if a process or disk hangs."""
HANDOFF_MS: Final = 20_000
"""The time for checkpoints beyond `stop_grace_ms`. Units and Pods get SIGKILL 10 s after that."""


def on_stop_requested(
    state: AgentState, event: StopRequested, stamps: Stamps, now_ms: int
) -> list[AgentEffect]:
    if event.end_tasks:
        reason = "asked to stop and to terminate its tasks"
    else:
        reason = "asked to stop"
    return begin_stopping(
        state, stamps, now_ms, exit_code=0, reason=reason, end_tasks=event.end_tasks
    )


def begin_stopping(
    state: AgentState, stamps: Stamps, now_ms: int, *, exit_code: int, reason: str, end_tasks: bool
) -> list[AgentEffect]:
    """Begin a graceful shutdown.

    Args:
        end_tasks: False to leave the tasks running.
    """
    current = state.stopping
    # A machine may begin to shut down while its agent restarts.
    if current is not None and (current.is_done or current.end_tasks or not end_tasks):
        return []
    ending = [task for task in state.tasks.values() if end_tasks and task.is_live]
    grace_ms = max(
        [
            state.rules.kill_grace_ms,
            *(_stop_grace_ms(state, task, end_tasks=True) for task in ending),
        ]
    )
    give_up_ms = now_ms + grace_ms + state.rules.stop_flush_ms + GIVE_UP_AFTER_MS
    handoff_until_ms = now_ms + state.rules.stop_grace_ms + HANDOFF_MS
    if any(task.metadata.checkpoint for task in ending):
        give_up_ms = max(give_up_ms, handoff_until_ms)
    state.stopping = PendingStop(exit_code, reason, end_tasks, give_up_ms, handoff_until_ms)
    state.timers.set(Timer(TimerKind.STOP), give_up_ms)
    effects: list[AgentEffect] = []
    if end_tasks and state.link is not None:
        effects.append(agent_link.StopAnnounced(state.link.link_id))
    for executor in list(state.executors.values()):
        if end_tasks or executor.metadata.ends_with_agent:
            effects += shut_down(state, executor, now_ms, reports_killed=False)
    for task in list(state.tasks.values()):
        if task.metadata.executor_id is not None and task.phase is not Phase.ACCEPTED:
            continue  # The task terminates with its executor.
        if task.is_live and (end_tasks or task.metadata.ends_with_agent):
            grace_ms = _stop_grace_ms(state, task, end_tasks=end_tasks)
            effects += kill_task(state, task, grace_ms, stamps, now_ms, reports_killed=False)
    return effects


def _stop_grace_ms(state: AgentState, task: Task, *, end_tasks: bool) -> int:
    """Return a task's grace period when the agent stops. No task may delay that for long."""
    if task.key.framework_id != JOBS and not end_tasks:
        return state.rules.kill_grace_ms  # The restart of the agent waits for it.
    return min(grace_of(state, task), state.rules.stop_grace_ms)


def continue_stopping(state: AgentState, now_ms: int) -> list[AgentEffect]:
    """Exit once nothing is pending. This is called after every event."""
    stopping = state.stopping
    if stopping is None or stopping.is_done:
        return []
    is_late = now_ms >= stopping.give_up_ms
    if not is_late:
        if any(_is_awaited(stopping, task) for task in state.tasks.values()):
            return []
        if stopping.flush_until_ms is None:
            stopping.flush_until_ms = now_ms + state.rules.stop_flush_ms
            state.timers.set(Timer(TimerKind.STOP), stopping.flush_until_ms)
        effects = write_everything(state)
        if state.unwritten:
            # Reports that are not sent by then are sent after a restart.
            state.timers.set(Timer(TimerKind.STOP), stopping.give_up_ms)
            return effects
        if stopping.end_tasks and state.tasks and now_ms < stopping.flush_until_ms:
            state.timers.set(Timer(TimerKind.STOP), stopping.flush_until_ms)
            return []
    stopping.is_done = True
    state.timers.cancel(Timer(TimerKind.STOP))
    return [ExitAgent(stopping.exit_code, stopping.reason)]


def _is_awaited(stopping: PendingStop, task: Task) -> bool:
    """Return whether the shutdown must wait for this task.

    It waits for tasks that are about to start, because a restarted agent would drop them.
    """
    if stopping.end_tasks or task.metadata.ends_with_agent:
        return task.is_live
    if task.key.framework_id == JOBS and task.state is TaskState.STARTING:
        return False  # Its start is postponed, and it loses nothing by returning to the queue.
    return task.phase in {Phase.ACCEPTED, Phase.STARTING, Phase.RECOVERING}
