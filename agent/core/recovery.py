"""Restores the agent's state from its journal after a restart, and finds its tasks again.

The tasks kept running meanwhile. The launcher, which outlives the agent, knows the state of each.
Nothing is started again, and only processes that are certainly ours are touched.
"""

from collections.abc import Iterable
from typing import assert_never

from msgspec.structs import replace

from trimast.agent.core import records as rec
from trimast.agent.core.effects import AgentEffect, FindProcess, OpenLink
from trimast.agent.core.executors.executor import Executor
from trimast.agent.core.state import AgentRules, AgentState
from trimast.agent.core.tasks.reports import forget
from trimast.agent.core.tasks.task import Kill, Phase, RangeStage, Task, UpdateStream
from trimast.model.agent import NO_INCARNATION, AgentInfo, Incarnation
from trimast.model.ids import ExecutorId, ExecutorKey, TaskKey
from trimast.model.status_update import StatusUpdate
from trimast.model.task_lifecycle import TaskState

_Spawned = dict[tuple[TaskKey, int], rec.ProcessSpawned]


def recover(
    records: Iterable[rec.Record],
    rules: AgentRules,
    info: AgentInfo,
    incarnation: Incarnation = NO_INCARNATION,
) -> tuple[AgentState, list[AgentEffect]]:
    """Replay the journal.

    Returns:
        The restored state, and the initial effects, which find running tasks and the leader.
    """
    state = AgentState(rules, info, incarnation=incarnation)
    spawned: _Spawned = {}
    for record in records:
        _replay(state, record, spawned)
    state.epoch_written = state.epoch_seen

    for task in state.tasks.values():
        if task.is_live and task.metadata.ends_with_agent:
            # Its framework does not checkpoint, so the task terminates with the agent.
            task.kill = Kill(due_ms=0, reports_killed=False)
    effects: list[AgentEffect] = [
        _find_executor(state, executor, spawned.get((executor.key.process_key, executor.fence)))
        for executor in state.executors.values()
    ]
    for task in state.tasks.values():
        if not task.is_live:
            if task.group is not None and task.state is not TaskState.FINISHED:
                state.broken_groups.append(task.group)
            continue
        executor_id = task.metadata.executor_id
        if executor_id is not None and (task.key.framework_id, executor_id) in state.executors:
            _rejoin(state, task, executor_id)
        else:
            # A rejected task may have no executor. The lookup then shows that it never ran.
            task.metadata = replace(task.metadata, executor_id=None)
            effects.append(_find(state, task, spawned.get((task.key, task.fence))))
    return state, [*effects, OpenLink(epoch_min=state.epoch_seen)]


def _find(state: AgentState, task: Task, process: rec.ProcessSpawned | None) -> FindProcess:
    assert state.agent_id is not None
    task.phase = Phase.RECOVERING
    if process is None:
        return FindProcess(state.agent_id, *task.process)
    task.pid = process.pid
    task.start_ticks = process.start_ticks
    task.boot_id = process.boot_id
    # Its process was recorded together with the report that it runs.
    task.state = TaskState.RUNNING
    return FindProcess(
        agent_id=state.agent_id,
        key=task.process.key,
        fence=task.fence,
        pid=process.pid,
        start_ticks=process.start_ticks,
        boot_id=process.boot_id,
    )


def _find_executor(
    state: AgentState, executor: Executor, process: rec.ProcessSpawned | None
) -> FindProcess:
    assert state.agent_id is not None
    executor.phase = Phase.RECOVERING
    if executor.metadata.ends_with_agent:
        executor.ending = Kill(due_ms=0, reports_killed=False)
    if process is None:
        return FindProcess(state.agent_id, executor.key.process_key, executor.fence)
    executor.pid = process.pid
    executor.start_ticks = process.start_ticks
    executor.boot_id = process.boot_id
    return FindProcess(
        agent_id=state.agent_id,
        key=executor.key.process_key,
        fence=executor.fence,
        pid=process.pid,
        start_ticks=process.start_ticks,
        boot_id=process.boot_id,
    )


def _rejoin(state: AgentState, task: Task, executor_id: ExecutorId) -> None:
    """Attach a task to its executor. Its state is unknown until the executor resubscribes."""
    task.phase = Phase.RECOVERING
    if task.stream.newest and task.state is TaskState.STAGING:
        task.state = TaskState.RUNNING  # It was reported, and the report was acknowledged.
    state.executors[ExecutorKey(task.key.framework_id, executor_id)].tasks[task.key] = None


def _replay(state: AgentState, record: rec.Record, spawned: _Spawned) -> None:
    """Apply a record idempotently, because a compacted journal may repeat records."""
    match record:
        case rec.AgentRegistered():
            state.agent_id = record.agent_id
            state.cluster_uuid = record.cluster_uuid
        case rec.AgentConfigured():
            state.described = record
        case rec.EpochSeen():
            state.epoch_seen = max(state.epoch_seen, record.epoch)
        case rec.TasksForgotten():
            state.ended.update(record.ended)
        case rec.TaskAccepted():
            _replay_accepted(state, record)
        case rec.ProcessSpawned():
            spawned[record.key, record.fence] = record
        case rec.ExecutorAccepted():
            _replay_executor(state, record)
        case rec.ExecutorEnded():
            ended = state.executors.get(record.key)
            if ended is not None and ended.fence == record.fence:
                del state.executors[record.key]
                state.completed.add_executor(ended)
        case rec.StatusesAcknowledged():
            task = state.tasks.get(record.key)
            if task is not None and task.fence == record.fence:
                task.acknowledged.update(dict.fromkeys(record.uuids))
        case rec.StatusReported():
            _replay_report(state, record.update)
        case rec.ReportsAcknowledged():
            for uuid in record.uuids:
                _replay_acknowledged(state, uuid)
        case _:
            assert_never(record)


def _replay_accepted(state: AgentState, record: rec.TaskAccepted) -> None:
    # Fences are log indexes, so a later launch has a higher one. A repeated record must neither
    # revive a forgotten task nor reset the reports of a known one.
    if state.ended.get(record.key, 0) >= record.fence:
        return
    held = state.tasks.get(record.key)
    if held is not None and held.fence == record.fence:  # Only these two fields change.
        settlement = record.metadata.settlement or held.metadata.settlement
        held.metadata = replace(held.metadata, watch=record.metadata.watch, settlement=settlement)
    if held is not None and held.fence >= record.fence:
        return
    if held is not None:
        forget(state, held)
    stream = UpdateStream(newest=record.settled, written=record.settled)
    task = Task(record.key, record.fence, Phase.ACCEPTED, metadata=record.metadata, stream=stream)
    state.tasks[record.key] = task
    if task.metadata.followers:
        task.range_stage = RangeStage.OPEN
    elif task.metadata.host_id:
        state.heirs[task.process] = task.key


def _replay_executor(state: AgentState, record: rec.ExecutorAccepted) -> None:
    held = state.executors.get(record.key)
    if held is not None and held.fence >= record.fence:
        return
    state.executors[record.key] = Executor(
        record.key, record.fence, Phase.ACCEPTED, record.metadata, is_recovered=True
    )


def _replay_report(state: AgentState, update: StatusUpdate) -> None:
    task = state.tasks.get(TaskKey(update.framework_id, update.task_id))
    if task is None or task.fence != update.fence or update.sequence <= task.stream.newest:
        return
    task.stream.restore(update)
    task.state = update.state
    task.healthy = update.healthy
    task.check = update.check
    state.by_uuid[update.uuid] = task.key
    if update.state.is_terminal:
        task.phase = Phase.ENDED


def _replay_acknowledged(state: AgentState, uuid: bytes) -> None:
    key = state.by_uuid.pop(uuid, None)
    if key is None:
        return
    task = state.tasks[key]
    update = task.stream.take(uuid)
    if task.metadata.executor_id is not None:
        task.record_acknowledged(uuid)
    if update is not None and update.state.is_terminal:
        forget(state, task, update)
