"""Abandons tasks that crash the agent.

An exception in the core is a bug and leaves the state inconsistent, so the agent restarts from its
journal. The master then resends its order, which would cause a crash loop. The agent therefore
records which task it was handling and fails only that task after the restart. If the order covered
several tasks, the agent first handles them one at a time to find the culprit.
"""

from collections.abc import Collection, Iterable
from typing import Final

from trimast.agent.core import events as ev
from trimast.agent.core.effects import AgentEffect, FindProcess
from trimast.agent.core.records import TaskAccepted
from trimast.agent.core.state import AgentState, Stamps
from trimast.agent.core.tasks.reports import finish_task
from trimast.agent.core.tasks.task import Phase, Task
from trimast.agent.core.write_ahead import write
from trimast.model.ids import LaunchId, TaskKey
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

CRASH_MESSAGE: Final = (
    "refused: this task triggered a bug in the agent; see core_failed in the agent's log"
)


def tasks_of(event: ev.AgentEvent, state: AgentState) -> list[LaunchId]:
    """Return the tasks that an event concerns, excluding executors."""
    match event:
        case ev.OrderReceived():
            return _tasks_of_order(event.order, state)
        case (
            ev.ProcessStarted()
            | ev.ImageIdentified()
            | ev.ExitObserved()
            | ev.ProcessPaused()
            | ev.ProcessFrozen()
            | ev.ProcessExited()
            | ev.UploadDelayed()
            | ev.UploadEnded()
            | ev.ProcessVanished()
            | ev.ProcessMissing()
            | ev.StartPostponed()
            | ev.StartFailed()
            | ev.DiskExceeded()
            | ev.DiskWasFull()
            | ev.OmittedFileRead()
            | ev.VolumesLinked()
        ):
            return [held for held in _held(state, [event.key]) if held.fence == event.fence]
        case _:
            return []


def split_suspect_order(order: ev.Order, suspects: Collection[TaskKey]) -> list[ev.Order]:
    """Split an order into one per task if any of its tasks is suspected of causing a crash."""
    match order:
        case ev.RunTasks() if any(run.key in suspects for run in order.tasks):
            return [ev.RunTasks((run,)) for run in order.tasks]
        case ev.KillTasks() if any(kill.key in suspects for kill in order.tasks):
            return [ev.KillTasks((kill,)) for kill in order.tasks]
        case ev.PauseTasks() if any(pause.key in suspects for pause in order.tasks):
            return [ev.PauseTasks((pause,)) for pause in order.tasks]
        case _:
            return [order]


def give_up(
    state: AgentState, failed: Iterable[LaunchId], first_effects: list[AgentEffect], stamps: Stamps
) -> list[AgentEffect]:
    """Fail the tasks that crashed the agent before its restart.

    Args:
        first_effects: The effects returned by `recover`.

    Returns:
        These effects, without the ones that would find the failed tasks' processes. The agent kills
            every process that it does not look for.
    """
    if state.agent_id is None:
        return first_effects
    failure_effects: list[AgentEffect] = []
    given_up: set[tuple[TaskKey, int]] = set()
    for key, fence in failed:
        if state.ended.get(key, 0) >= fence:
            continue
        if key not in state.tasks:
            # The agent crashed before it recorded the task. Avoid `on_run_tasks`, which may be the
            # cause.
            state.tasks[key] = Task(key, fence, Phase.ACCEPTED)
            failure_effects.append(write(state, [TaskAccepted(key, fence)]))
        task = state.tasks[key]
        if task.fence == fence and task.is_live and task.metadata.executor_id is None:
            given_up.add((key, fence))
            failure_effects += finish_task(
                state,
                stamps,
                task,
                TaskState.ERROR,
                reason=StatusReason.TASK_INVALID,
                message=CRASH_MESSAGE,
            )
    remaining_effects = [
        effect
        for effect in first_effects
        if not (isinstance(effect, FindProcess) and (effect.key, effect.fence) in given_up)
    ]
    return failure_effects + remaining_effects


def _tasks_of_order(order: ev.Order | None, state: AgentState) -> list[LaunchId]:
    match order:
        case ev.RunTasks():
            return [LaunchId(run.key, run.fence) for run in order.tasks]
        case ev.KillTasks() | ev.PauseTasks():
            return _held(state, [task.key for task in order.tasks])
        case ev.UnreadableOrder():
            return _tasks_of_order(order.rest, state)
        case _:
            return []


def _held(state: AgentState, keys: Iterable[TaskKey]) -> list[LaunchId]:
    return [LaunchId(key, state.tasks[key].fence) for key in keys if key in state.tasks]
