"""Gives up tasks at which the agent itself has failed.

An exception in the core is a bug, and leaves its state inconsistent. So the agent starts again from
its journal. But the master then repeats its order, and the agent would fail at it for ever. So it
notes which task it was working on, and after the restart it ends this one, and no other. If the
order was about several tasks, the agent first handles them one by one to find the task.
"""

from collections.abc import Collection, Iterable
from typing import Final

from agent import events as ev
from agent.checkpoints.records import TaskAccepted
from agent.effects import AgentEffect, FindProcess
from agent.held.task import Phase, Task
from agent.journaling import write
from agent.reports.reporting import end_by_agent
from agent.state import AgentState, Stamps
from trimast.model.ids import LaunchId, TaskKey
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

WHY: Final = (
    "refused: the agent has failed at this task because of a bug: see core_failed in its log"
)


def tasks_of(event: ev.AgentEvent, state: AgentState) -> list[LaunchId]:
    """The tasks that an event is about; empty if it is about none, or about an executor."""
    match event:
        case ev.OrderReceived():
            return _tasks_of_order(event.order, state)
        case (
            ev.ProcessStarted()
            | ev.ProcessPaused()
            | ev.ProcessExited()
            | ev.ProcessVanished()
            | ev.ProcessMissing()
            | ev.StartFailed()
            | ev.DiskExceeded()
            | ev.VolumesLinked()
        ):
            return [held for held in _held(state, [event.key]) if held.fence == event.fence]
        case _:
            return []


def one_by_one(order: ev.Order, suspects: Collection[TaskKey]) -> list[ev.Order]:
    """Splits an order if it is about a task that was in an order at which the core has failed."""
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
    """Called after a restart.

    Args:
        first_effects: of `recover`.

    Returns:
        The same effects, but without those that find the processes of these tasks again. The agent
        ends all processes that it does not ask for.
    """
    if state.agent_id is None:
        return first_effects
    ends: list[AgentEffect] = []
    given_up: set[tuple[TaskKey, int]] = set()
    for key, fence in failed:
        if state.ended.get(key, 0) >= fence:
            continue
        if key not in state.tasks:
            # The agent has failed before it had recorded the task. Not done by `on_run_tasks`,
            # which may be what fails.
            state.tasks[key] = Task(key, fence, Phase.ACCEPTED)
            ends.append(write(state, [TaskAccepted(key, fence)]))
        task = state.tasks[key]
        if task.fence == fence and task.is_live and task.metadata.executor_id is None:
            given_up.add((key, fence))
            reason = StatusReason.TASK_INVALID
            ends += end_by_agent(state, stamps, task, TaskState.ERROR, reason, WHY)
    others = [
        effect
        for effect in first_effects
        if not (isinstance(effect, FindProcess) and (effect.key, effect.fence) in given_up)
    ]
    return ends + others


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
