"""Creates, journals and batches status reports, and retries them until they are acknowledged."""

from collections.abc import Iterable
from itertools import filterfalse
from typing import Final

from trimast.agent.core import effects as fx
from trimast.agent.core.container_ids import container_id
from trimast.agent.core.effects import AgentEffect, SendToExecutor
from trimast.agent.core.executor_messages import Acknowledged
from trimast.agent.core.executors.executor import Executor
from trimast.agent.core.gpus import gpu_labels
from trimast.agent.core.log_effects import LogReportsAcknowledged, LogTaskFinished
from trimast.agent.core.records import Record, ReportsAcknowledged, StatusReported
from trimast.agent.core.state import AgentState, Consequence, HeldReports, ReportsWritten, Stamps
from trimast.agent.core.tasks.task import Phase, Task
from trimast.agent.core.timers import Timer, TimerKind
from trimast.agent.core.write_ahead import write
from trimast.model import agent_link
from trimast.model.agent_link import ReportsTaken
from trimast.model.backoff import exponential_delay_ms
from trimast.model.container import ContainerStatus
from trimast.model.ids import ExecutorKey, LaunchId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.jobs.results import Upload
from trimast.model.jobs.start_error import StartError
from trimast.model.resources import Resources
from trimast.model.status_update import (
    EXITED,
    EXITED_LABEL,
    IMAGE_DIGEST_LABEL,
    NO_SUMMARY,
    ExitStage,
    RunSummary,
    StatusReason,
    StatusSource,
    StatusUpdate,
)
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
    start_error: StartError | None = None,
    summary: RunSummary = NO_SUMMARY,
    exit_stage: ExitStage | None = None,
) -> StatusReported:
    """Create the next report about `task`. The caller must record it before it is sent."""
    assert state.agent_id is not None
    if task_state.is_terminal:
        drop_superseded(state, task)
    elif task.is_exit_announced:
        # The late result of a check must not make the task look alive again.
        exit_stage = exit_stage or ExitStage.CLEANUP
        message = message or EXITED
    has_summary = task_state.is_terminal and task.key.framework_id == JOBS and bool(task.pid)
    settlement = task.metadata.settlement
    update = StatusUpdate(
        framework_id=task.key.framework_id,
        task_id=task.key.task_id,
        agent_id=state.agent_id,
        state=task_state,
        source=source,
        timestamp_ms=stamps.wall_ms(),
        uuid=stamps.report_uuid(),
        sequence=task.stream.newest + 1,
        fence=task.fence,
        reason=reason,
        message=_replace_surrogates(message),
        exit_code=exit_code,
        signal=signal,
        executor_id=task.metadata.executor_id or task.metadata.group,
        healthy=task.healthy,
        check=task.check,
        limitation=limitation,
        start_error=start_error,
        is_paused=task.is_paused and task_state is TaskState.RUNNING,
        container=status_of_task(state, task),
        labels=_labels_of(task, exit_stage),
        summary=summary if has_summary else None,
        range_result=settlement.result if settlement and task.range_stage is None else None,
    )
    task.stream.add(update)
    task.state = task_state
    state.by_uuid[update.uuid] = task.key
    return StatusReported(update)


def _labels_of(task: Task, exit_stage: ExitStage | None) -> tuple[tuple[str, str], ...]:
    labels = gpu_labels(task.metadata.gpus)
    if task.image_digest:
        labels = (*labels, (IMAGE_DIGEST_LABEL, task.image_digest))
    if exit_stage is not None:
        labels = (*labels, (EXITED_LABEL, exit_stage.value))
    return labels


def _replace_surrogates(message: str) -> str:
    """Replace the surrogates of non-UTF-8 file names, which a report cannot contain."""
    return message.encode("utf-8", "replace").decode("utf-8")


def finish_task(
    state: AgentState,
    stamps: Stamps,
    task: Task,
    task_state: TaskState,
    reason: StatusReason | None,
    message: str,
    *,
    limitation: Resources | None = None,
    start_error: StartError | None = None,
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
        start_error=start_error,
    )
    return report_terminal(state, task, report)


def report_terminal(
    state: AgentState, task: Task, report: StatusReported, *others: Record
) -> list[fx.AgentEffect]:
    """Mark a task as finished, and write `report`, its terminal report, in a batch with others."""
    assert report.update.state.is_terminal
    task.phase = Phase.ENDED
    task.kill = None
    cancel_timers(state, task)
    if task.group is not None and report.update.state is not TaskState.FINISHED:
        state.broken_groups.append(task.group)
    # An executor receives a group only as a whole, so undelivered members could never start now.
    if task.launched_with is not None:
        state.broken_groups.append(task.launched_with)
    executor = _executor_of(state, task)
    if executor is not None:
        executor.tasks.pop(task.key, None)
        executor.needs_resize = True
    update = report.update
    cpu_ms = 0 if update.summary is None else update.summary.cpu_ms
    return [
        LogTaskFinished(
            task.key, task.fence, update.state, update.message, update.reason, cpu_ms=cpu_ms
        ),
        *write_report(state, task, *others, report),
    ]


def cancel_timers(state: AgentState, task: Task) -> None:
    """Cancel the timers that concern the process of a task."""
    state.timers.cancel(Timer(TimerKind.KILL, task.key))
    if task.metadata.followers:
        state.timers.cancel(Timer(TimerKind.CUT, task.key))
    if task.metadata.watch is not None:
        for kind in (TimerKind.COMPLETION, TimerKind.HEALTH_CHECK, TimerKind.CHECK):
            state.timers.cancel(Timer(kind, task.key))


def send_ready(state: AgentState, tasks: Iterable[Task], now_ms: int) -> list[fx.AgentEffect]:
    """Send all reports about these tasks that are on disk and were not sent, in one message."""
    link = state.link
    if link is None or link.master_id is None:
        return []  # They are sent once a master has registered the agent.
    ready: list[StatusUpdate] = []
    for task in filterfalse(state.is_unannounced, tasks):
        ready += task.stream.next_to_send()
        state.timers.cancel(Timer(TimerKind.STARTING, task.key))
        _schedule_resend(state, task, now_ms)
    if not ready:
        return []
    return [agent_link.StatusReports(link.link_id, tuple(ready))]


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


def on_reports_acknowledged(
    state: AgentState, order: ReportsTaken, now_ms: int
) -> list[fx.AgentEffect]:
    effects: list[fx.AgentEffect] = []
    heirs: list[TaskKey] = []
    acknowledged: list[bytes] = []
    for uuid in order.uuids:
        key = state.by_uuid.get(uuid)
        if key is None:
            continue  # Acknowledged before.
        update = state.tasks[key].stream.take(uuid)
        if update is None:
            continue
        acknowledged.append(uuid)
        del state.by_uuid[uuid]
        if update.source is StatusSource.EXECUTOR:
            effects += _acknowledge(state, state.tasks[key], uuid)
        if update.state.is_terminal:
            effects += forget(state, state.tasks[key], update)
            if heir := state.heirs.get(LaunchId(key, update.fence)):
                heirs.append(heir)
    if acknowledged:
        # If this record is lost, the report is sent and acknowledged once more.
        state.deferred.append(ReportsAcknowledged(tuple(acknowledged)))
        effects.append(LogReportsAcknowledged(len(acknowledged)))
    if state.awaited_uuid in acknowledged:
        effects += _write_for_executors(state)
    if heirs:
        effects += send_ready(state, filter(None, map(state.tasks.get, heirs)), now_ms)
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
    # Reinsertion moves the key to the end, so that the oldest entries are evicted first.
    state.ended.pop(task.key, None)
    state.ended[task.key] = task.fence
    while len(state.ended) > state.rules.ended_max:
        del state.ended[next(iter(state.ended))]
    is_stored = bool(last and last.summary and last.summary.upload is Upload.STORED)
    is_job = task.key.framework_id == JOBS
    has_failed = is_job and last is not None and last.state is not TaskState.FINISHED
    if task.metadata.host_id:
        del state.heirs[task.process]
    elif task.process in state.heirs:
        return []  # The heir has its process and its sandbox.
    effects: list[fx.AgentEffect] = [fx.ReleaseSandbox(*task.process, is_stored, has_failed)]
    # The directory that a group shares is released with the group's last task.
    if task.metadata.group and all(other.group != task.group for other in state.tasks.values()):
        shared = ExecutorKey(task.key.framework_id, task.metadata.group).process_key
        effects.append(fx.ReleaseSandbox(shared, task.fence))
    return effects


def _acknowledge(state: AgentState, task: Task, uuid: bytes) -> list[fx.AgentEffect]:
    """Acknowledge a status to the task's executor, if the task has one."""
    if task.metadata.executor_id is None:
        return []
    task.record_acknowledged(uuid)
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
    for task in filterfalse(state.is_unannounced, tasks):
        task.stream.rewind()
        ready += task.stream.next_to_send()
        _schedule_resend(state, task, now_ms)
    if not ready:
        return []
    return [agent_link.StatusReports(link.link_id, tuple(ready), again=True)]


def _schedule_resend(state: AgentState, task: Task, now_ms: int) -> None:
    """Set the timer that resends unacknowledged reports with exponential backoff."""
    timer = Timer(TimerKind.RESEND, task.key)
    if not task.stream.unacknowledged or state.timers.is_set(timer):
        return
    delay_ms = exponential_delay_ms(
        task.stream.attempts, first_ms=state.rules.resend_first_ms, max_ms=state.rules.resend_max_ms
    )
    state.timers.set(timer, now_ms + delay_ms)


# Batching. Masters commit all reports about one task that arrive in one message as one log entry,
# and every write to the agent's journal costs an fsync. Reports are therefore delayed briefly:
#
# * STARTING is written with the launch, but sent with the next report. If no report follows in
#   time, as during an image pull or a fetch, STARTING is sent alone.
# * A busy agent writes reports every 20 ms: those of finished tasks, and others once they have
#   waited for two rounds. All reports of a short task thus share one fsync and one message. On an
#   idle agent, only STARTING waits.
# * Reports of job instances are always delayed like that, and only the newest is written, because
#   no framework waits for each one. A terminal report is written immediately, because the
#   instance's cores are idle until a master knows, unless others were written in the last 20 ms.
# * A few reports about the tasks of custom executors are written at once. Further ones wait until
#   the masters have acknowledged the previous batch, or for the next round.
# * The acknowledgement of a report is written with the next batch, or a second later.

STARTING_DELAY_MS: Final = 50
STARTING_DELAY_BUSY_MS: Final = 500
"""The longer delay for a busy agent, on which starts queue up."""
ROUND_MS: Final = 20
ROUNDS_MAX: Final = 2
BUSY_REPORTS: Final = 16
"""An agent is busy while more reports than this are not acknowledged by a master."""
PIPELINED_REPORTS: Final = 4
"""Up to this many unacknowledged reports, those of executors do not wait for each other."""
ACK_DELAY_MS: Final = 1_000


def write_report(state: AgentState, task: Task, *records: Record) -> list[AgentEffect]:
    """Write `records`, the last of which is the newest report about `task`, then send it.

    If earlier reports about the task are held, this one joins them even if the agent is idle again.
    Otherwise it could be written and sent out of order.
    """
    reported = ReportsWritten(task.key, task.fence, task.stream.newest)
    is_of_executor = task.metadata.executor_id is not None
    held = state.held_reports.get(task.key)
    if held is None:
        if not (is_of_executor or _is_busy(state)) and task.key.framework_id != JOBS:
            return [write(state, records, [reported])]
        held = state.held_reports[task.key] = HeldReports()
    held.records += records
    held.consequences.append(reported)
    if is_of_executor:
        held.rounds = ROUNDS_MAX
        if len(state.by_uuid) <= PIPELINED_REPORTS or state.awaited_uuid not in state.by_uuid:
            return _write_for_executors(state)
    elif task.state.is_terminal:
        held.rounds = ROUNDS_MAX
        state.holds_terminal_report = True
    return []


def _write_for_executors(state: AgentState) -> list[AgentEffect]:
    """Write the held reports about the tasks of custom executors."""
    held_tasks = (state.tasks[key] for key in state.held_reports)
    tasks = [task for task in held_tasks if task.metadata.executor_id is not None]
    if not tasks:
        return []
    for task in tasks:
        if task.state is not TaskState.STARTING:  # That report may not be sent for a while.
            state.awaited_uuid = task.stream.unacknowledged[-1].uuid
    return _write_held(state, [task.key for task in tasks])


def announce_exit(state: AgentState, stamps: Stamps, task: Task) -> list[AgentEffect]:
    """Report that the instance of a service has exited, although its terminal report must wait.

    Otherwise the instance would get requests meanwhile, and could complete a rolling update.
    """
    if not task.metadata.is_service or task.is_exit_announced:
        return []
    if task.healthy is False or task.kill is not None:
        return []  # It is down or stopping already, and this report would hide the reason.
    task.is_exit_announced = True
    report = make_report(state, stamps, task, TaskState.RUNNING)
    return write_report(state, task, report)


def drop_superseded(state: AgentState, task: Task) -> None:
    """Discard the held reports about a job instance that is about to send its terminal report."""
    held = state.held_reports.get(task.key)
    if held is None or task.key.framework_id != JOBS:
        return
    # Only the newest report can be withdrawn, so that the sequence numbers have no gaps.
    for record in reversed(held.records):
        if isinstance(record, StatusReported):
            task.stream.withdraw(record.update)
            del state.by_uuid[record.update.uuid]
    held.records.clear()
    held.consequences.clear()


def waits_for_next_report(state: AgentState, task: Task, now_ms: int) -> bool:
    """Return whether the newest report is STARTING, and if so, delay it until the next one."""
    if task.state is not TaskState.STARTING:
        return False
    delay_ms = STARTING_DELAY_BUSY_MS if _is_busy(state) else STARTING_DELAY_MS
    state.timers.set(Timer(TimerKind.STARTING, task.key), now_ms + delay_ms)
    return True


def set_delays(state: AgentState, now_ms: int) -> None:
    """Set the timers that bound the delays. Called after every event."""
    if state.held_reports and not state.timers.is_set(_ROUND):
        state.timers.set(_ROUND, now_ms + ROUND_MS)
    if state.holds_terminal_report:
        state.timers.set(_ROUND, max(now_ms, state.terminal_written_ms + ROUND_MS))
    if state.deferred and not state.timers.is_set(_DEFERRED):
        state.timers.set(_DEFERRED, now_ms + ACK_DELAY_MS)


def write_complete(state: AgentState, now_ms: int) -> list[AgentEffect]:
    """Write the reports about finished tasks, and those that have waited long enough."""
    if state.holds_terminal_report:
        state.holds_terminal_report = False
        state.terminal_written_ms = now_ms
    due = [key for key, held in state.held_reports.items() if held.rounds >= ROUNDS_MAX]
    for held in state.held_reports.values():
        held.rounds += 1
    if not due:
        return []
    return _write_held(state, due)


def write_deferred(state: AgentState) -> list[AgentEffect]:
    """Write the deferred records, unless a later batch has already included them."""
    if not state.deferred:
        return []
    return [write(state, [])]


def write_everything(state: AgentState) -> list[AgentEffect]:
    """Write all held reports and deferred records."""
    if not state.held_reports and not state.deferred:
        return []
    return _write_held(state, list(state.held_reports))


def _write_held(state: AgentState, keys: list[TaskKey]) -> list[AgentEffect]:
    records: list[Record] = []
    consequences: list[Consequence] = []
    for key in keys:
        held = state.held_reports.pop(key)
        records += held.records
        consequences += held.consequences
    return [write(state, records, consequences)]


def _is_busy(state: AgentState) -> bool:
    return len(state.by_uuid) > BUSY_REPORTS


_ROUND: Final = Timer(TimerKind.HELD_REPORTS)
_DEFERRED: Final = Timer(TimerKind.DEFERRED)


def status_of_task(state: AgentState, task: Task) -> ContainerStatus:
    address = task.address if task.metadata.has_own_network else state.address
    return ContainerStatus(container_id(task.key, task.fence), task.pid, address)


def status_of_executor(state: AgentState, executor: Executor) -> ContainerStatus:
    """Return the container status of an executor, which its tasks share."""
    name = container_id(executor.key.process_key, executor.fence)
    return ContainerStatus(name, executor.pid, state.address)
