"""Starts tasks: journals the order, waits for the fsync, then starts the process.

A task and fence are started at most once, even if the order is repeated or the agent restarts.
"""

from functools import lru_cache
from signal import Signals

from msgspec.structs import replace

from trimast.agent.core import effects as fx
from trimast.agent.core.events import (
    ImageIdentified,
    ProcessStarted,
    RunTasks,
    StartFailed,
    StartPostponed,
    StopReason,
)
from trimast.agent.core.executors.launch import assign_executor, dispatch_to_executor
from trimast.agent.core.gpus import (
    TooFewGpus,
    choose_gpus,
    gpu_variables,
    hiding_variables,
    share_variables,
)
from trimast.agent.core.log_effects import LogTaskRecovered, OrderRefusal, RefuseOrder
from trimast.agent.core.records import ProcessSpawned, Record, TaskAccepted
from trimast.agent.core.state import AgentState, Consequence, ReportsWritten, Stamps, StartAllowed
from trimast.agent.core.tasks.checks import apply_time_limit, begin_watching, is_time_up
from trimast.agent.core.tasks.cuts import watch_range
from trimast.agent.core.tasks.kill import force_when_due, grace_of, terminate_started
from trimast.agent.core.tasks.reports import finish_task, forget, make_report, write_report
from trimast.agent.core.tasks.task import (
    Kill,
    Phase,
    RangeStage,
    Task,
    TaskMetadata,
    TaskMonitoring,
)
from trimast.agent.core.write_ahead import write
from trimast.model.agent_link import RunTask
from trimast.model.checks import CheckResult
from trimast.model.container import Network
from trimast.model.jobs.gangs import NODE_KEY
from trimast.model.jobs.info import JOBS, InstanceId, ports_of_launch
from trimast.model.jobs.names import NAME_CHARS_MAX
from trimast.model.jobs.start_error import StartError
from trimast.model.resource_kind import plain, without_volumes
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason
from trimast.model.task import ExecutorKind, TaskInfo, network_of
from trimast.model.task_lifecycle import TaskState

_Rejection = tuple[TaskState, StatusReason, str]
"""The terminal state, reason and message of a task that must not start."""


def on_run_tasks(
    state: AgentState, order: RunTasks, epoch: int, stamps: Stamps
) -> list[fx.AgentEffect]:
    effects: list[fx.AgentEffect] = []
    records: list[Record] = []
    consequences: list[Consequence] = []
    rejected: list[tuple[Task, _Rejection]] = []
    for run in map(state.rules.task_users.with_default, order.tasks):
        key = run.key
        reason_to_ignore = _reason_to_ignore(state, run)
        if reason_to_ignore is not None:
            effects.append(RefuseOrder(reason_to_ignore, epoch, key, run.fence))
            continue
        finished = state.tasks.get(key)
        if finished is not None:
            # The id of a finished task is being reused. Masters allow that only once they know its
            # terminal state, so its reports are no longer needed.
            effects += forget(state, finished)
        shortage = ""
        try:
            gpus = choose_gpus(state, run.task.resources, run.gpu_slot)
        except TooFewGpus as error:
            gpus = ()
            shortage = str(error)
        metadata = _metadata(state, run, gpus)
        task = _accepted_task(run, metadata)
        if run.framework is not None:
            state.record_framework(key.framework_id, run.framework)
        state.tasks[key] = task
        records.append(TaskAccepted(key, run.fence, metadata=metadata))
        rejection = _validate_start(state, run, shortage)
        if rejection is not None:
            rejected.append((task, rejection))
            continue
        consequences.append(StartAllowed(key, run.fence))
        if metadata.executor_id is None:
            if key.framework_id != JOBS:
                records.append(make_report(state, stamps, task, TaskState.STARTING))
                consequences.append(ReportsWritten(key, run.fence, 1))
        else:
            # Its executor reports when it starts.
            executor_records, conflict = assign_executor(state, run, task, stamps)
            records += executor_records
            if conflict is not None:
                rejected.append(
                    (task, (TaskState.DROPPED, StatusReason.EXECUTOR_TERMINATED, conflict))
                )
    if records:
        effects.append(write(state, records, consequences))
    # This comes last because batches must be written in the order in which they were created.
    for task, rejection in rejected:
        effects += finish_task(state, stamps, task, *rejection)
    return effects


def _accepted_task(run: RunTask, metadata: TaskMetadata) -> Task:
    task = Task(
        run.key,
        run.fence,
        Phase.ACCEPTED,
        metadata=metadata,
        info=run.task,
        user=run.user,
        role=run.role,
        owner=run.owner,
        inputs=run.inputs,
        secrets=run.secrets,
        options=run.options,
    )
    if run.followers:
        task.followers = run.followers
        task.range_stage = RangeStage.OPEN
    if run.task.check is not None:
        task.check = CheckResult(run.task.check.probe.kind)
    return task


def _validate_start(state: AgentState, run: RunTask, shortage: str) -> _Rejection | None:
    """Return the rejection of a task that must not start, or None.

    Args:
        shortage: A description of the resource that the agent lacks, or "".
    """
    if run.decode_error:
        return TaskState.ERROR, StatusReason.TASK_INVALID, f"refused: {run.decode_error}"
    if run.predecessor is not None:
        return TaskState.DROPPED, StatusReason.TASK_KILLED_DURING_LAUNCH, "It was not started"
    if not shortage and state.launch_obstacle:
        shortage = f"The agent accepts no new tasks: {state.launch_obstacle}"
    if writer := _find_other_writer(state, run):
        shortage = f"{writer.key.task_id} still uses its volume"
    if shortage:
        return TaskState.DROPPED, StatusReason.CONTAINER_LAUNCH_FAILED, shortage
    rejection = state.rules.task_users.validate_task(run)
    if rejection:
        return (TaskState.ERROR, StatusReason.TASK_UNAUTHORIZED, rejection)
    return None


def _find_other_writer(state: AgentState, run: RunTask) -> Task | None:
    """Return a live task with one of the same volumes. Restored masters may not know of it."""
    wanted = {mount.volume_id for mount in run.options.mounts}
    if not wanted:
        return None
    others = (task for task in state.tasks.values() if task.is_live and task.key != run.key)
    return next((task for task in others if wanted.intersection(task.metadata.volume_ids)), None)


def start(state: AgentState, allowed: StartAllowed, stamps: Stamps) -> list[fx.AgentEffect]:
    """Start a task once its record is on disk."""
    task = state.tasks.get(allowed.key)
    if task is None or task.fence != allowed.fence or task.phase is not Phase.ACCEPTED:
        return []  # Killed while it was being recorded.
    if task.metadata.executor_id is not None:
        return dispatch_to_executor(state, task)
    assert state.agent_id is not None
    assert task.info is not None
    task.phase = Phase.STARTING
    environment = task_environment(state, task.info, task.role, task.metadata.gpus)
    task_info = replace(task.info, command=replace(task.info.command, environment=environment))
    order = fx.StartProcess(
        agent_id=state.agent_id,
        key=task.key,
        fence=task.fence,
        task=task_info,
        user=task.user,
        group=task.metadata.group,
        gpus=task.metadata.gpus,
        results=task.metadata.results,
        owner=task.owner,
        inputs=task.inputs,
        secrets=task.secrets,
        options=task.options,
        checkpoint=task.metadata.checkpoint,
        needs_lease=task.metadata.needs_lease,
        followers=task.followers,
    )
    # A task starts only once. From now on, only the routes between nodes need a secret.
    task.inputs = ()
    task.followers = ()
    task.secrets = tuple(secret for secret in task.secrets if secret.name == NODE_KEY)
    return [order]


def on_process_started(
    state: AgentState, event: ProcessStarted, stamps: Stamps, now_ms: int
) -> list[fx.AgentEffect]:
    task = state.tasks[event.key]
    assert task.fence == event.fence
    assert task.phase in {Phase.STARTING, Phase.RECOVERING}
    is_recovered = task.phase is Phase.RECOVERING
    is_new = task.pid == 0
    task.phase = Phase.RUNNING
    task.pid = event.pid
    task.start_ticks = event.start_ticks
    task.boot_id = state.info.boot_id
    task.address = event.address
    task.image_digest = event.image_digest
    effects: list[fx.AgentEffect] = []
    if is_recovered:
        effects.append(LogTaskRecovered(task.key, task.fence, event.pid))
    if is_new:
        spawned = ProcessSpawned(task.key, task.fence, event.pid, event.start_ticks, task.boot_id)
        running = make_report(state, stamps, task, TaskState.RUNNING)
        effects += write_report(state, task, spawned, running)
    begin_watching(state, task, now_ms, is_recovered=is_recovered)
    effects += apply_time_limit(state, task)
    if task.range_stage is not None:
        effects += watch_range(state, task, now_ms, is_due=is_recovered)
    if event.asked is not None and task.kill is None:
        # SIGTERM was sent before the agent restarted. It is not repeated, because many programs
        # exit immediately on a second SIGTERM.
        task.kill = Kill(now_ms + grace_of(state, task), event.asked is StopReason.BY_ORDER)
        if event.asked is StopReason.AGENT_STOPS and is_time_up(task, now_ms):
            task.kill.failure_reason = StatusReason.MAX_COMPLETION_TIME_REACHED
        return effects + force_when_due(state, task, now_ms)
    if task.range_stage is not None:
        return effects
    return effects + terminate_started(state, task, now_ms)


def on_start_postponed(
    state: AgentState, event: StartPostponed, stamps: Stamps
) -> list[fx.AgentEffect]:
    """Report why an instance waits, whenever that changes."""
    task = state.tasks.get(event.key)
    if task is None or task.fence != event.fence or task.wait_reason == event.reason:
        return []
    if task.state not in (TaskState.STAGING, TaskState.STARTING):
        return []
    task.wait_reason = event.reason
    report = make_report(state, stamps, task, TaskState.STARTING, message=event.reason)
    return write_report(state, task, report)


def on_start_failed(state: AgentState, event: StartFailed, stamps: Stamps) -> list[fx.AgentEffect]:
    task = state.tasks[event.key]
    assert task.fence == event.fence
    assert task.phase in {Phase.STARTING, Phase.RECOVERING}
    message = event.reason
    start_error: StartError | None = None
    if task.kill is not None and task.kill.reports_killed:
        task_state = TaskState.KILLED
        reason = StatusReason.TASK_KILLED_DURING_LAUNCH
        if event.is_revoked:
            message = "Killed before it was started"
    elif task.kill is not None:
        task_state = TaskState.DROPPED
        reason = StatusReason.AGENT_RESTARTED
        message = "The agent was stopped before it started the task"
    elif event.is_revoked:
        task_state = TaskState.DROPPED
        reason = StatusReason.TASK_KILLED_DURING_LAUNCH
    elif event.is_declined:
        task_state = TaskState.DROPPED
        reason = StatusReason.CONTAINER_LAUNCH_FAILED
        if event.start_error is StartError.CHECKPOINT_LOST:
            start_error = event.start_error
    else:
        task_state = TaskState.FAILED
        reason = StatusReason.CONTAINER_LAUNCH_FAILED
        if task.key.framework_id == JOBS:
            start_error = event.start_error
    effects: list[fx.AgentEffect] = []
    if task.range_stage is not None:  # The sandbox may have the log of a failed build.
        assert state.agent_id is not None
        effects.append(fx.AssignSandbox(state.agent_id, task.key, task.fence, task.key))
    return effects + finish_task(
        state, stamps, task, task_state, reason, message=message, start_error=start_error
    )


def _metadata(state: AgentState, run: RunTask, gpus: tuple[str, ...]) -> TaskMetadata:
    info = run.task
    options = run.options
    is_job = run.framework_id == JOBS
    has_terminal = is_job and info.container is not None and info.container.terminal is not None
    metadata = TaskMetadata(
        boot_id=state.info.boot_id,
        incarnation=state.incarnation.id,
        kill_grace_ms=info.kill_grace_ms,
        name=info.name,
        resources=_format_resources(info.resources),
        ends_with_agent=run.ends_with_agent,
        limits=info.limits if is_job else (),
        has_own_network=network_of(info) is not Network.HOST,
        gpus=gpus,
        gpu_slot=run.gpu_slot,
        needs_lease=run.needs_lease,
        is_further_node=options.node_tasks > 0 and InstanceId.parse(info.task_id).number > 0,
        results=run.results,
        checkpoint=run.checkpoint,
        kill_signal=int(Signals[options.kill_signal]),
        counts_calls=options.counts_calls,
        is_service=options.is_service,
        service_ports=ports_of_launch(info) if options.is_service else (),
        volume_ids=tuple(mount.volume_id for mount in options.mounts),
        mapped_ports=_find_mapped_ports(info),
        merges_stderr=has_terminal or options.merges_stderr or _is_merged_by_script(info),
        owner=run.owner,
        framework_name="" if run.framework is None else run.framework.name[:NAME_CHARS_MAX],
        followers=tuple(follower.number for follower in run.followers),
        follower_outputs=tuple(follower.outputs for follower in run.followers if run.results),
    )
    executor = info.executor
    if executor is not None and executor.kind is ExecutorKind.CUSTOM:
        # A custom executor runs the checks of its tasks itself.
        return replace(
            metadata,
            executor_id=executor.executor_id,
            limits=info.limits,
            group_size=run.group_size,
        )
    group = None if executor is None else executor.executor_id
    return replace(metadata, watch=_monitoring(state, run, gpus), group=group)


@lru_cache(64)
def _format_resources(resources: Resources) -> str:
    """Format resources for the journal, without persistent volumes.

    Volumes are outside the sandbox, so they do not count toward its disk limit.
    """
    return str(plain(without_volumes(resources)))


def _is_merged_by_script(info: TaskInfo) -> bool:
    """Return whether a Slurm script has one file for both streams, which it copies to stdout."""
    variables = dict(info.command.environment)
    output = variables.get("TRIMAST_SLURM_OUTPUT")
    return bool(output) and variables.get("TRIMAST_SLURM_ERROR") in (None, "", output)


def _find_mapped_ports(info: TaskInfo) -> tuple[tuple[int, int], ...]:
    if info.container is None:
        return ()
    return tuple(
        (mapping.host_port, mapping.container_port)
        for mapping in info.container.port_mappings
        if mapping.protocol == "tcp"
    )


def _monitoring(state: AgentState, run: RunTask, gpus: tuple[str, ...]) -> TaskMonitoring | None:
    info = run.task
    is_watched = info.check or info.health_check or info.max_completion_ms is not None
    if not is_watched:
        return None
    variables = task_environment(state, info, run.role, gpus)
    hidden = set(run.options.secret_variables)  # Checks inherit these from the task.
    return TaskMonitoring(
        check=info.check,
        health_check=info.health_check,
        max_completion_ms=info.max_completion_ms,
        environment=tuple((name, value) for name, value in variables if name not in hidden),
        user=info.command.user or run.user,
        secret_variables=run.options.secret_variables,
    )


def _reason_to_ignore(state: AgentState, run: RunTask) -> OrderRefusal | None:
    """Return the reason to ignore this order, or None if it is acceptable."""
    # The order is repeated after a restart. An agent that may never return declines it instead.
    if state.stopping is not None and not state.is_ending_tasks:
        return OrderRefusal.STOPPING
    if run.task.agent_id != state.agent_id and not run.decode_error:
        return OrderRefusal.WRONG_AGENT
    if state.ended.get(run.key, 0) >= run.fence:
        return OrderRefusal.ALREADY_ENDED
    held = state.tasks.get(run.key)
    if held is None:
        return None
    if held.fence == run.fence:
        return OrderRefusal.ALREADY_HELD
    if held.is_live or held.fence > run.fence:
        return OrderRefusal.FENCE_DIFFERS
    return None


Environment = tuple[tuple[str, str], ...]


def task_environment(
    state: AgentState, info: TaskInfo, role: str, gpus: tuple[str, ...] = ()
) -> Environment:
    """Return a task's environment. Its own variables take precedence, except for GPU variables.

    Args:
        info: A task without a custom executor.
        role: The role to which its resources were offered, or "" if unknown.
    """
    variables: list[tuple[str, str]] = []
    if role:
        variables.append(("MESOS_ALLOCATION_ROLE", role))
    # As in Mesos, only for tasks of groups. Without the host's network a task has no address.
    is_of_group = info.executor is not None
    if is_of_group and network_of(info) is Network.HOST and state.address:
        variables.append(("MESOS_CONTAINER_IP", state.address))
    return (
        *variables,
        *info.command.environment,
        *gpu_variables(gpus),
        *share_variables(info),
        *hiding_variables(state, info),
    )


def on_image_identified(
    state: AgentState, event: ImageIdentified, stamps: Stamps
) -> list[fx.AgentEffect]:
    """Report the image of a task, so that the masters can pin a version that has no pin."""
    task = state.tasks.get(event.key)
    if task is None or task.fence != event.fence or task.phase is not Phase.RUNNING:
        return []
    task.image_digest = event.image
    if task.healthy is False or task.is_paused or task.kill is not None:
        return []  # This report would hide the reason for that. The next one has the image too.
    return write_report(state, task, make_report(state, stamps, task, TaskState.RUNNING))
