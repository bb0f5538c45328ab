"""Pauses and resumes tasks. The state is in the kernel, where a restarted agent finds it."""

from agent.effects import AgentEffect, PauseProcess
from agent.events import PauseTasks, ProcessPaused
from agent.held.task import Phase
from agent.log_notes import OrderRefusal, RefuseOrder
from agent.reports.batching import write_report
from agent.reports.reporting import make_report
from agent.state import AgentState, Stamps
from trimast.model.task_lifecycle import TaskState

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
            effects.append(PauseProcess(task.key, task.fence, pause.paused))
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
