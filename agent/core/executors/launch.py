"""Starts executors, delivers tasks to them, and adjusts their resource limits."""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from trimast.agent.core.effects import (
    AgentEffect,
    LinkVolumes,
    ResizeProcess,
    SendToExecutor,
    StartProcess,
)
from trimast.agent.core.events import ProcessStarted, StopReason, VolumesLinked
from trimast.agent.core.executor_messages import Launch, LaunchGroup
from trimast.agent.core.executors.executor import Executor, ExecutorMetadata
from trimast.agent.core.executors.shutdown import (
    executor_environment,
    force_when_due,
    shut_down,
    shutdown_grace_ms,
    terminate,
)
from trimast.agent.core.gpus import TooFewGpus, choose_gpus, gpu_labels, gpu_variables
from trimast.agent.core.log_effects import LogExecutorEvent
from trimast.agent.core.records import ExecutorAccepted, ProcessSpawned, Record
from trimast.agent.core.state import AgentState, Stamps
from trimast.agent.core.tasks.reports import finish_task
from trimast.agent.core.tasks.task import Kill, Phase, Task
from trimast.agent.core.timers import Timer, TimerKind
from trimast.agent.core.write_ahead import write
from trimast.model.agent_link import RunTask
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import ExecutorKey, TaskId
from trimast.model.resource_kind import only_volumes, volumes_in
from trimast.model.resource_syntax import resources_from_text
from trimast.model.resources import NOTHING, Resources, total_of
from trimast.model.status_update import StatusReason
from trimast.model.task import LIMITED_RESOURCES, Limits, TaskInfo
from trimast.model.task_lifecycle import TaskState

SHRINK_DELAY_MS: Final = 1_000
"""Delay before an executor's limits are lowered. New tasks often raise them again."""


def assign_executor(
    state: AgentState, run: RunTask, task: Task, stamps: Stamps
) -> tuple[list[Record], str | None]:
    """Assign a new task to its executor, creating the executor if necessary.

    Returns:
        The records to write with the task's record, and an error or None. The task is rejected if
            its executor lacks GPUs, is shutting down, or differs from one with the same id.
    """
    info = run.task.executor
    assert info is not None
    key = ExecutorKey(run.key.framework_id, info.executor_id)
    executor = state.executors.get(key)
    if _has_lost_its_group(state, task):
        return [], "Another task of its group has terminated"
    if executor is None:
        try:
            gpus = choose_gpus(state, info.resources)
        except TooFewGpus as error:
            return [], f"Its executor cannot start: {error}"
        framework = run.framework or FrameworkInfo(name="")
        metadata = ExecutorMetadata(
            info=info,
            framework=framework,
            user=run.user,
            token=stamps.token(),
            boot_id=state.info.boot_id,
            incarnation=state.incarnation.id,
            ends_with_agent=run.ends_with_agent,
            gpus=gpus,
        )
        executor = Executor(key, run.fence, Phase.ACCEPTED, metadata)
        state.executors[key] = executor
        executor.tasks[task.key] = None
        return [ExecutorAccepted(key, run.fence, metadata)], None
    executor.tasks[task.key] = None
    executor.needs_resize = True
    state.timers.cancel(Timer(TimerKind.EXECUTOR_IDLE, key))
    if executor.ending is None and executor.metadata.info.is_same_as(info):
        return [], None
    return [], "An executor with the same id is shutting down, or has a different ExecutorInfo"


def _has_lost_its_group(state: AgentState, task: Task) -> bool:
    """Return whether another task of the group has finished, as after an agent crash."""
    if task.launched_with is None:
        return False
    framework_id, _, fence = task.launched_with
    # Only the fence of a forgotten task is known, and the tasks of a group share their fence.
    is_settled = any(
        ended_fence == fence and key.framework_id == framework_id
        for key, ended_fence in state.ended.items()
    )
    return is_settled or any(
        other.launched_with == task.launched_with and not other.is_live
        for other in state.tasks.values()
    )


def dispatch_to_executor(state: AgentState, task: Task) -> list[AgentEffect]:
    """Start the task's executor or deliver the task to it, once the task's record is on disk."""
    executor = executor_of(state, task)
    task.phase = Phase.STARTING
    if executor.phase is Phase.ACCEPTED:
        return _start(state, executor)
    return deliver_waiting(state, executor)


def deliver_waiting(state: AgentState, executor: Executor) -> list[AgentEffect]:
    """Send waiting tasks to their executor, if it is subscribed."""
    effects: list[AgentEffect] = []
    if executor.stream_id is None or executor.ending is not None:
        return effects
    groups: dict[int, list[Task]] = {}
    for key in executor.tasks:
        task = state.tasks[key]
        if task.phase is not Phase.STARTING:
            continue
        if _lacks_volumes(task):
            effects += _link(state, executor, task)
            continue
        if task.metadata.group_size:
            groups.setdefault(task.fence, []).append(task)
            continue
        message = Launch(_mark_delivered(task))
        effects.append(SendToExecutor(executor.key, executor.stream_id, message))
    for tasks in groups.values():
        if len(tasks) == tasks[0].metadata.group_size:  # Otherwise some have not arrived yet.
            launch_group = LaunchGroup(tuple(map(_mark_delivered, tasks)))
            effects.append(SendToExecutor(executor.key, executor.stream_id, launch_group))
    return effects


def _lacks_volumes(task: Task) -> bool:
    assert task.info is not None
    return not task.has_volumes and bool(volumes_in(task.info.resources))


def _link(state: AgentState, executor: Executor, task: Task) -> list[AgentEffect]:
    """Request the links to a task's volumes, at most once."""
    if task.wants_links:
        return []
    task.wants_links = True
    assert state.agent_id is not None
    assert task.info is not None
    volumes = tuple(volumes_in(task.info.resources))
    return [
        LinkVolumes(
            agent_id=state.agent_id,
            key=task.key,
            fence=task.fence,
            executor=executor.key,
            executor_fence=executor.fence,
            volumes=volumes,
        )
    ]


def _mark_delivered(task: Task) -> TaskInfo:
    assert task.info is not None
    task.phase = Phase.RUNNING
    return replace(task.info, labels=task.info.labels + gpu_labels(task.metadata.gpus))


def executor_of(state: AgentState, task: Task) -> Executor:
    executor_id = task.metadata.executor_id
    assert executor_id is not None
    return state.executors[ExecutorKey(task.key.framework_id, executor_id)]


def _start(state: AgentState, executor: Executor) -> list[AgentEffect]:
    assert state.agent_id is not None
    info = executor.metadata.info
    assert info.command is not None
    executor.phase = Phase.STARTING
    environment = executor_environment(state, executor) + info.command.environment
    command = replace(info.command, environment=environment + gpu_variables(executor.metadata.gpus))
    # The containerizer starts tasks, so the executor is described as one. Its limits include the
    # resources of its tasks.
    executor.needs_resize = False
    task_info = TaskInfo(
        TaskId(info.executor_id),
        info.name or info.executor_id,
        state.agent_id,
        share_of(state, executor) + only_volumes(info.resources),
        command,
        limits=limits_of(state, executor),
    )
    return [
        StartProcess(
            agent_id=state.agent_id,
            key=executor.key.process_key,
            fence=executor.fence,
            task=task_info,
            user=executor.metadata.user,
            gpus=executor.metadata.gpus,
            is_executor=True,
        )
    ]


def on_executor_started(
    state: AgentState, executor: Executor, event: ProcessStarted, now_ms: int
) -> list[AgentEffect]:
    is_recovered = executor.phase is Phase.RECOVERING
    is_new = executor.pid == 0
    executor.phase = Phase.RUNNING
    executor.pid = event.pid
    executor.start_ticks = event.start_ticks
    executor.boot_id = state.info.boot_id
    transition = "found" if is_recovered else "started"
    effects: list[AgentEffect] = [LogExecutorEvent(executor.key, executor.fence, transition)]
    if is_new:
        effects.append(
            write(
                state,
                [
                    ProcessSpawned(
                        key=executor.key.process_key,
                        fence=executor.fence,
                        pid=event.pid,
                        start_ticks=event.start_ticks,
                        boot_id=executor.boot_id,
                    )
                ],
            )
        )
    if executor.stream_id is None:
        if is_recovered:
            timeout_ms = state.rules.executor_reregistration_ms
        else:
            timeout_ms = state.rules.executor_registration_ms
        state.timers.set(Timer(TimerKind.EXECUTOR_SUBSCRIPTION, executor.key), now_ms + timeout_ms)
    # If the executor got its signal before the agent restarted, only SIGKILL remains to be sent.
    if event.asked is not None and executor.ending is None:
        due_ms = now_ms + shutdown_grace_ms(state, executor)
        executor.ending = Kill(due_ms, event.asked is StopReason.BY_ORDER)
        return effects + force_when_due(state, executor, now_ms)
    if executor.ending is not None:
        return effects + terminate(state, executor, now_ms)
    if not executor.tasks and not is_recovered:
        return effects + shut_down(state, executor, now_ms, reports_killed=True)
    return effects


def on_volumes_linked(state: AgentState, event: VolumesLinked, stamps: Stamps) -> list[AgentEffect]:
    """Deliver the task now that its volumes are in the sandbox of its executor."""
    task = state.tasks.get(event.key)
    if task is None or task.fence != event.fence or task.phase is not Phase.STARTING:
        return []  # The task was killed in the meantime, or its executor has exited.
    if event.error is None:
        task.has_volumes = True
        return deliver_waiting(state, executor_of(state, task))
    return finish_task(
        state,
        stamps,
        task,
        TaskState.FAILED,
        reason=StatusReason.CONTAINER_LAUNCH_FAILED,
        message=event.error,
    )


def resize_executors(state: AgentState, now_ms: int) -> list[AgentEffect]:
    """Update the limits of executors whose tasks have changed.

    This is called after every event, so that limits grow before an executor gets a new task.
    """
    effects: list[AgentEffect] = []
    for executor in state.executors.values():
        # If it is starting or recovering, its limits are set once it runs.
        if executor.needs_resize and executor.phase is Phase.RUNNING:
            effects += _resize(state, executor, now_ms)
    return effects


def _resize(state: AgentState, executor: Executor, now_ms: int) -> list[AgentEffect]:
    executor.needs_resize = False
    share = share_of(state, executor)
    limits = limits_of(state, executor)
    if executor.granted is not None:
        granted_share, granted_limits = executor.granted
        if granted_limits == limits and granted_share.covers(share):
            timer = Timer(TimerKind.EXECUTOR_SHRINK, executor.key)
            if not state.timers.is_set(timer):
                state.timers.set(timer, now_ms + SHRINK_DELAY_MS)
            return []
    executor.granted = share, limits
    return [ResizeProcess(executor.key.process_key, executor.fence, share, limits)]


def on_shrink_due(executor: Executor) -> None:
    """Have `resize_executors` take the resources of finished tasks from an executor."""
    executor.granted = None
    executor.needs_resize = True


def share_of(state: AgentState, executor: Executor) -> Resources:
    """Return the resources of an executor plus those of its live tasks."""
    return executor.metadata.info.resources.amounts + total_of(
        _resources_of(task).amounts for task in _tasks_of(state, executor)
    )


def limits_of(state: AgentState, executor: Executor) -> Limits:
    """Return an executor's limits.

    As in Mesos, if any task has a limit, the requests of the other tasks count as their limits.
    """
    tasks = [
        (_resources_of(task), dict(task.metadata.limits)) for task in _tasks_of(state, executor)
    ]
    limits: list[tuple[str, int | None]] = []
    for name in LIMITED_RESOURCES:
        if not any(name in task_limits for _, task_limits in tasks):
            continue
        parts = [
            task_limits.get(name, resources.scalar_milli(name)) for resources, task_limits in tasks
        ]
        known = [part for part in parts if part is not None]
        total = executor.metadata.info.resources.scalar_milli(name) + sum(known)
        if len(known) == len(parts):
            limits.append((name, total))
        else:
            limits.append((name, None))  # One unlimited task makes the executor unlimited.
    return tuple(limits)


def _tasks_of(state: AgentState, executor: Executor) -> Iterator[Task]:
    return (state.tasks[key] for key in executor.tasks)


def _resources_of(task: Task) -> Resources:
    if task.info is not None:
        return task.info.resources
    # After a restart of the agent, only the string in the journal is known.
    text = task.metadata.resources
    if ":" not in text:
        return NOTHING
    return resources_from_text(text)
