"""Validates the tasks of an ACCEPT call, reserves their resources and proposes their launch."""

from collections.abc import Iterator

from msgspec.structs import replace

from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import LeaderEffect, SendUpdate, propose
from trimast.master.leader.frameworks.idle_executors import add_withheld, forget_executor, is_idle
from trimast.master.leader.frameworks.state import Accept, Frameworks
from trimast.master.leader.frameworks.status_updates import master_update
from trimast.master.leader.frameworks.unanswered_offers import reset_backoff
from trimast.master.leader.presence import FrameworkStream
from trimast.master.leader.steps import InvalidGroup, InvalidTask, TaskGroup
from trimast.master.registry.frameworks.reservations import validate_parts
from trimast.master.registry.frameworks.tasks import LaunchGroup, LaunchTask
from trimast.master.registry.records import AgentExecutorKey, Participant, executor_key
from trimast.model.ids import AgentId, FrameworkId, TaskId, TaskKey
from trimast.model.resource_kind import volumes_in
from trimast.model.resources import Resources, total_of
from trimast.model.status_update import StatusReason
from trimast.model.strings import truncate_error
from trimast.model.task import ExecutorInfo, ExecutorKind, TaskInfo
from trimast.model.task_lifecycle import TaskState

Launch = TaskInfo | InvalidTask | TaskGroup | InvalidGroup


def propose_launch(
    state: Frameworks, stream: FrameworkStream, accept: Accept, launch: Launch, now_ms: int
) -> list[LeaderEffect]:
    """Validate and propose a launch, taking its resources from `accept.left`."""
    agent_id = accept.agent_id
    error = _validate_launch(state, stream, launch, agent_id)
    if error is None:
        key = executor_key(stream.framework_id, tasks_of(launch)[0])
        if key is not None and is_idle(state, key):
            add_withheld(state, accept, key)
        shortage = _validate_size(state, stream, tasks_of(launch), accept.left)
        # The task may have fitted when the offer was made, so it is not invalid. DROPPED, unlike
        # ERROR, tells the framework that it can try again.
        if shortage is not None and (change := _describe_change(state, accept, key)):
            message = (
                f"Task launched with invalid offers: {change}, and {agent_id} has not enough left."
                f" {shortage}"
            )
            return [
                reject_task(
                    state,
                    stream,
                    task_id,
                    TaskState.DROPPED,
                    message=message,
                    now_ms=now_ms,
                    agent_id=agent_id,
                )
                for task_id in ids_of(launch)
            ]
        error = shortage
    command: LaunchTask | LaunchGroup | None = None
    if error is None:
        command = _command(state, stream, launch, accept.role)
    if command is None:
        is_group = isinstance(launch, TaskGroup | InvalidGroup)
        reason = StatusReason.TASK_GROUP_INVALID if is_group else StatusReason.TASK_INVALID
        return [
            reject_task(
                state,
                stream,
                task_id,
                TaskState.ERROR,
                message=error or "",
                now_ms=now_ms,
                agent_id=agent_id,
                reason=reason,
            )
            for task_id in ids_of(launch)
        ]
    accept.left -= command.takes
    stream.launched_ms = now_ms
    reset_backoff(state, stream, now_ms)
    return [_promise_and_propose(state, command, now_ms)]


def _describe_change(state: Frameworks, accept: Accept, key: AgentExecutorKey | None) -> str:
    """Return what the framework could not know when it planned a launch, or "" if nothing."""
    if accept.closed_offer is not None:
        return f"Offer {accept.closed_offer} is no longer valid"
    if key is not None and is_idle(state, key):
        return f"The last task of executor {key.executor_id} has finished since the offer"
    return ""


def propose_again(
    state: Frameworks, launch: LaunchTask | LaunchGroup, now_ms: int
) -> LeaderEffect | None:
    """Repeat a launch whose executor has lost or gained its first task since the proposal.

    Returns:
        None if the resources that it needs now are not free.
    """
    key = executor_key(launch.framework_id, launch.tasks[0])
    # Pending launches that count on the executor are refused too, unless one of them starts it.
    founders = (other for other in state.launching.values() if not other.shares_executor)
    is_shared = key in state.registry.tasks_of_executor or any(
        executor_key(other.framework_id, other.tasks[0]) == key for other in founders
    )
    command = replace(launch, shares_executor=is_shared)
    if not state.ledger.accounts[launch.tasks[0].agent_id].free.covers(command.takes):
        return None
    return _promise_and_propose(state, command, now_ms)


def _promise_and_propose(
    state: Frameworks, command: LaunchTask | LaunchGroup, now_ms: int
) -> LeaderEffect:
    holder = Participant(command.framework_id, command.role)
    key = executor_key(command.framework_id, command.tasks[0])
    if key is not None and not command.shares_executor:
        forget_executor(state, key)  # This launch holds the executor's resources.
    # The registry learns of the launch only at its commit. Until then, the promise keeps the
    # resources out of other offers, and `launching` keeps the task ids from being reused.
    state.ledger.promise(command.tasks[0].agent_id, holder, command.takes)
    for task in command.tasks:
        state.launching[TaskKey(command.framework_id, task.task_id)] = command
    return propose(state, command, now_ms)


def ids_of(launch: Launch) -> tuple[TaskId, ...]:
    match launch:
        case TaskGroup():
            return tuple(task.task_id for task in launch.tasks)
        case InvalidGroup():
            return launch.task_ids
        case _:
            return (launch.task_id,)


def _command(
    state: Frameworks, stream: FrameworkStream, launch: Launch, role: str
) -> LaunchTask | LaunchGroup | None:
    match launch:
        case TaskGroup():
            shared = role_in_executor(state, stream.framework_id, launch.tasks[0])
            if shared is not None:
                role = shared
            return LaunchGroup(stream.framework_id, launch.tasks, shared is not None, role)
        case TaskInfo():
            shared = role_in_executor(state, stream.framework_id, launch)
            if shared is not None:
                role = shared
            return LaunchTask(stream.framework_id, launch, shared is not None, role)
        case _:
            return None


def tasks_of(launch: Launch) -> tuple[TaskInfo, ...]:
    match launch:
        case TaskGroup():
            return launch.tasks
        case TaskInfo():
            return (launch,)
        case _:
            return ()


def _validate_launch(
    state: Frameworks, stream: FrameworkStream, launch: Launch, agent_id: AgentId
) -> str | None:
    """Return an error if the launch is invalid regardless of free resources, or None."""
    if isinstance(launch, InvalidTask | InvalidGroup):
        return launch.error
    for task in tasks_of(launch):
        error = _validate_task(state, stream, task, agent_id)
        if error is not None:
            return error
    return None


def _validate_task(
    state: Frameworks, stream: FrameworkStream, task: TaskInfo, agent_id: AgentId
) -> str | None:
    key = TaskKey(stream.framework_id, task.task_id)
    if key in state.registry.tasks or key in state.launching:
        return f"Task has duplicate ID: {task.task_id}"
    if task.agent_id != agent_id:
        return f"Task uses invalid agent {task.agent_id} while agent {agent_id} is expected"
    executor = task.executor
    is_own_process = executor is not None and executor.kind is ExecutorKind.CUSTOM
    if executor is not None and not is_own_process and volumes_in(executor.resources):
        return "Persistent volumes are not supported for the default executor"
    return validate_executor(state, stream, task)


def _validate_size(
    state: Frameworks, stream: FrameworkStream, tasks: tuple[TaskInfo, ...], left: Resources
) -> str | None:
    """Return an error if the tasks do not fit. No two may use the same port or volume."""
    wanted = [task.resources for task in tasks]
    executor = tasks[0].executor
    if executor is not None and not has_executor(state, stream, tasks[0]):
        wanted.append(executor.resources)
    remaining = left
    for resources in wanted:
        error = validate_parts(resources, remaining)
        if error is not None:
            return error
        if not remaining.covers(resources):
            return (
                f"Total resources {total_of(wanted)} required by task and its executor is more "
                f"than available {left}"
            )
        remaining -= resources
    return None


def reject_task(
    state: LeaderContext,
    stream: FrameworkStream,
    task_id: TaskId,
    task_state: TaskState,
    message: str,
    now_ms: int,
    agent_id: AgentId | None = None,
    reason: StatusReason = StatusReason.INVALID_OFFERS,
) -> SendUpdate:
    # A rejection may quote the call, and is repeated for each task of a group.
    message = truncate_error(message)
    update = master_update(
        state,
        now_ms,
        framework_id=stream.framework_id,
        task_id=task_id,
        agent_id=agent_id,
        task_state=task_state,
        reason=reason,
        message=message,
    )
    return SendUpdate(stream.stream_id, update)


def has_executor(state: Frameworks, stream: FrameworkStream, task: TaskInfo) -> bool:
    """Return whether running tasks or pending launches hold the executor's resources."""
    return role_in_executor(state, stream.framework_id, task) is not None


def role_in_executor(state: Frameworks, framework_id: FrameworkId, task: TaskInfo) -> str | None:
    """Return the role of the executor's first task, or None if there is no such task.

    All later tasks are charged to that role too, because they share the executor's resources.
    """
    key = executor_key(framework_id, task)
    if key is None:
        return None
    running = next(iter(state.registry.tasks_of_executor.get(key, ())), None)
    if running is not None:
        return state.registry.tasks[running].role
    for launch in state.launching.values():
        if executor_key(launch.framework_id, launch.tasks[0]) == key:
            return launch.role
    return None


def validate_executor(state: Frameworks, stream: FrameworkStream, task: TaskInfo) -> str | None:
    executor = task.executor
    key = executor_key(stream.framework_id, task)
    if executor is None or key is None:
        return None
    if executor.framework_id not in {None, stream.framework_id}:
        return (
            f"ExecutorInfo has an invalid FrameworkID (Actual: {executor.framework_id} vs "
            f"Expected: {stream.framework_id})"
        )
    if any(not known.is_same_as(executor) for known in _known_definitions(state, key)):
        return (
            "ExecutorInfo is not compatible with existing ExecutorInfo with same ExecutorID "
            f"{executor.executor_id}: they must be identical"
        )
    return None


def _known_definitions(state: Frameworks, key: AgentExecutorKey) -> Iterator[ExecutorInfo]:
    """Yield the executor's definition from a running task and from a pending launch."""
    for task_key in state.registry.tasks_of_executor.get(key, ()):
        held = state.registry.tasks[task_key].info.executor
        if held is not None:
            yield held
            break
    for launch in state.launching.values():
        task = launch.tasks[0]  # All tasks of a group have the same executor.
        executor = task.executor
        if executor is not None and executor_key(launch.framework_id, task) == key:
            yield executor
            break
