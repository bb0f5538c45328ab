"""Stops the agent: terminates its tasks if asked to, sends their last reports, and exits."""

from agent.effects import AgentEffect, ExitAgent
from agent.events import StopRequested
from agent.executors.ending import shut_down
from agent.held.task import Phase, Task
from agent.reports.batching import write_everything
from agent.state import AgentState, Stamps, Stopping
from agent.tasks.killing import end_task, revoke
from agent.timers import Timer, TimerKind

GIVE_UP_AFTER_MS = 5_000
"""The time beyond the grace period after which the agent exits even if a process or disk hangs."""


def on_stop_requested(
    state: AgentState, event: StopRequested, stamps: Stamps, now_ms: int
) -> list[AgentEffect]:
    why = "asked to stop and to end its tasks" if event.end_tasks else "asked to stop"
    return begin_stopping(state, stamps, now_ms, exit_code=0, why=why, end_tasks=event.end_tasks)


def begin_stopping(
    state: AgentState, stamps: Stamps, now_ms: int, *, exit_code: int, why: str, end_tasks: bool
) -> list[AgentEffect]:
    """Begin a graceful shutdown.

    Args:
        end_tasks: False to leave the tasks running.
    """
    if state.stopping is not None:
        return []
    grace_ms = state.rules.kill_grace_ms
    give_up_ms = now_ms + grace_ms + state.rules.stop_flush_ms + GIVE_UP_AFTER_MS
    state.stopping = Stopping(exit_code, why, end_tasks, give_up_ms)
    state.timers.set(Timer(TimerKind.STOP), give_up_ms)
    effects: list[AgentEffect] = []
    for executor in list(state.executors.values()):
        if end_tasks or executor.metadata.ends_with_agent:
            effects += shut_down(state, executor, now_ms, by_order=False)
    for task in list(state.tasks.values()):
        if task.metadata.executor_id is not None and task.phase is not Phase.ACCEPTED:
            continue  # The task terminates with its executor.
        if task.is_live and (end_tasks or task.metadata.ends_with_agent):
            effects += end_task(state, task, grace_ms, stamps, now_ms, by_order=False)
        elif task.is_live and task.predecessor is not None:
            effects += revoke(state, task, stamps)
    return effects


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
    return [ExitAgent(stopping.exit_code, stopping.why)]


def _is_awaited(stopping: Stopping, task: Task) -> bool:
    """Return whether the shutdown must wait for this task.

    It waits for tasks that are about to start, because a restarted agent would drop them.
    """
    if stopping.end_tasks or task.metadata.ends_with_agent:
        return task.is_live
    return task.phase in {Phase.ACCEPTED, Phase.STARTING, Phase.RECOVERING}
