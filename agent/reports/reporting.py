"""Creates, records and sends task reports, and resends them until they are acknowledged."""

from collections.abc import Iterable

from agent import effects as fx
from agent.checkpoints.records import ReportsAcknowledged, StatusReported
from agent.effects import SendToExecutor
from agent.executor_messages import Acknowledged
from agent.held.executor import Executor
from agent.held.task import Phase, Task
from agent.isolation.gpus import gpu_labels
from agent.log_notes import LogReportsAcknowledged, LogTaskFinished
from agent.reports.batching import drop_superseded, write_report
from agent.reports.container_status import status_of_task
from agent.state import AgentState, Stamps
from agent.timers import Timer, TimerKind
from trimast.model import agent_link
from trimast.model.agent_link import ReportsTaken
from trimast.model.ids import ExecutorKey
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason, StatusSource, StatusUpdate
from trimast.model.task_lifecycle import TaskState


def make_report(
    state: AgentState,
    stamps: Stamps,
    task: Task,
    task_state: TaskState,
    *,
    source: StatusSource = StatusSource.EXECUTOR,
    reason: StatusReason | None = None,
    message: str = "",
    exit_code: int | None = None,
    signal: int | None = None,
    limitation: Resources | None = None,
) -> StatusReported:
    """Create the next report about `task`. The caller must record it before it is sent."""
    assert state.agent_id is not None
    if task_state.is_terminal:
        drop_superseded(state, task)
    update = StatusUpdate(
        framework_id=task.key.framework_id,
        task_id=task.key.task_id,
        agent_id=state.agent_id,
        state=task_state,
        source=source,
        timestamp_ms=stamps.wall_ms(),
        uuid=stamps.report_uuid(),
        sequence=task.stream.made + 1,
        fence=task.fence,
        reason=reason,
        message=_replace_surrogates(message),
        exit_code=exit_code,
        signal=signal,
        executor_id=task.metadata.executor_id or task.metadata.group,
        healthy=task.healthy,
        check=task.check,
        limitation=limitation,
        is_paused=task.is_paused and task_state is TaskState.RUNNING,
        container=status_of_task(state, task),
        labels=gpu_labels(task.metadata.gpus),
    )
    task.stream.add(update)
    task.state = task_state
    state.by_uuid[update.uuid] = task.key
    return StatusReported(update)


def _replace_surrogates(message: str) -> str:
    """Replace the surrogates of non-UTF-8 file names, which a report cannot contain."""
    return message.encode("utf-8", "replace").decode("utf-8")


def end_by_agent(
    state: AgentState,
    stamps: Stamps,
    task: Task,
    task_state: TaskState,
    reason: StatusReason | None,
    message: str,
    *,
    limitation: Resources | None = None,
) -> list[fx.AgentEffect]:
    """Mark a task as finished, and report that with the agent as the source."""
    report = make_report(
        state,
        stamps,
        task,
        task_state,
        source=StatusSource.AGENT,
        reason=reason,
        message=message,
        limitation=limitation,
    )
    return report_end(state, task, report)


def report_end(state: AgentState, task: Task, report: StatusReported) -> list[fx.AgentEffect]:
    """Mark a task as finished, and write `report`, its terminal report."""
    assert report.update.state.is_terminal
    task.phase = Phase.ENDED
    task.kill = None
    state.timers.cancel(Timer(TimerKind.KILL, task.key))
    if task.metadata.watch is not None:
        for kind in (TimerKind.COMPLETION, TimerKind.HEALTH_CHECK, TimerKind.CHECK):
            state.timers.cancel(Timer(kind, task.key))
    if task.group is not None and report.update.state is not TaskState.FINISHED:
        state.broken_groups.append(task.group)
    if task.launched_with is not None:
        state.broken_groups.append(task.launched_with)
    executor = _executor_of(state, task)
    if executor is not None:
        executor.tasks.pop(task.key, None)
        executor.is_resized = True
    update = report.update
    return [
        LogTaskFinished(task.key, task.fence, update.state, update.message, update.reason),
        *write_report(state, task, report),
    ]


def send_ready(state: AgentState, tasks: Iterable[Task], now_ms: int) -> list[fx.AgentEffect]:
    """Send all reports about these tasks that are on disk and were not sent, in one message."""
    link = state.link
    if link is None or link.master_id is None:
        return []  # They are sent once a master has registered the agent.
    ready: list[StatusUpdate] = []
    for task in tasks:
        ready += task.stream.next_to_send()
        state.timers.cancel(Timer(TimerKind.STARTING, task.key))
        _schedule_resend(state, task, now_ms)
    return [agent_link.StatusReports(link.link_id, tuple(ready))] if ready else []


def resend_all(state: AgentState, now_ms: int) -> list[fx.AgentEffect]:
    """Resend all unacknowledged reports, which a new leader may not have received."""
    for task in state.tasks.values():
        task.stream.attempts = 0
        state.timers.cancel(Timer(TimerKind.RESEND, task.key))
    return _send_again(state, state.tasks.values(), now_ms)


def on_resend_due(state: AgentState, tasks: list[Task], now_ms: int) -> list[fx.AgentEffect]:
    for task in tasks:
        task.stream.attempts += 1
    return _send_again(state, tasks, now_ms)


def on_reports_acknowledged(state: AgentState, order: ReportsTaken) -> list[fx.AgentEffect]:
    effects: list[fx.AgentEffect] = []
    acknowledged: list[bytes] = []
    for uuid in order.uuids:
        key = state.by_uuid.get(uuid)
        update = state.tasks[key].stream.take(uuid) if key is not None else None
        if update is None or key is None:
            continue  # Acknowledged before.
        acknowledged.append(uuid)
        del state.by_uuid[uuid]
        if update.source is StatusSource.EXECUTOR:
            effects += _acknowledge(state, state.tasks[key], uuid)
        if update.state.is_terminal:
            effects += forget(state, state.tasks[key], update)
    if acknowledged:
        # If this record is lost, the report is sent and acknowledged once more.
        state.deferred.append(ReportsAcknowledged(tuple(acknowledged)))
        effects.append(LogReportsAcknowledged(len(acknowledged)))
    return effects


def forget(state: AgentState, task: Task, last: StatusUpdate | None = None) -> list[fx.AgentEffect]:
    """Forget a task whose terminal state the masters know.

    Args:
        last: The terminal report, if it was just acknowledged.
    """
    del state.tasks[task.key]
    state.completed.add_task(task, last, is_executor_live=_executor_of(state, task) is not None)
    state.held_reports.pop(task.key, None)
    for update in task.stream.unacknowledged:
        state.by_uuid.pop(update.uuid, None)
    state.timers.cancel(Timer(TimerKind.RESEND, task.key))
    state.timers.cancel(Timer(TimerKind.STARTING, task.key))
    state.ended.pop(task.key, None)
    state.ended[task.key] = task.fence
    while len(state.ended) > state.rules.ended_max:
        del state.ended[next(iter(state.ended))]
    effects: list[fx.AgentEffect] = [fx.ReleaseSandbox(task.key, task.fence)]
    if task.metadata.group and all(other.group != task.group for other in state.tasks.values()):
        shared = ExecutorKey(task.key.framework_id, task.metadata.group).process_key
        effects.append(fx.ReleaseSandbox(shared, task.fence))
    return effects


def _acknowledge(state: AgentState, task: Task, uuid: bytes) -> list[fx.AgentEffect]:
    """Acknowledge a status to the task's executor, if the task has one."""
    if task.metadata.executor_id is None:
        return []
    task.note_acknowledged(uuid)
    executor = _executor_of(state, task)
    if executor is None or executor.stream_id is None:
        return []
    message = Acknowledged(task.key.task_id, uuid)
    return [SendToExecutor(executor.key, executor.stream_id, message)]


def _executor_of(state: AgentState, task: Task) -> Executor | None:
    executor_id = task.metadata.executor_id
    if executor_id is None:
        return None
    return state.executors.get(ExecutorKey(task.key.framework_id, executor_id))


def _send_again(state: AgentState, tasks: Iterable[Task], now_ms: int) -> list[fx.AgentEffect]:
    link = state.link
    if link is None or link.master_id is None:
        return []
    ready: list[StatusUpdate] = []
    for task in tasks:
        task.stream.rewind()
        ready += task.stream.next_to_send()
        _schedule_resend(state, task, now_ms)
    return [agent_link.StatusReports(link.link_id, tuple(ready), again=True)] if ready else []


def _schedule_resend(state: AgentState, task: Task, now_ms: int) -> None:
    """Set the timer that resends unacknowledged reports with exponential backoff."""
    timer = Timer(TimerKind.RESEND, task.key)
    if not task.stream.unacknowledged or state.timers.is_set(timer):
        return
    delay_ms = state.rules.resend_first_ms << min(task.stream.attempts, 32)
    state.timers.set(timer, now_ms + min(delay_ms, state.rules.resend_most_ms))
