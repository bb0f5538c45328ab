"""Determines the terminal state of a task from how its process exited."""

from signal import strsignal
from typing import Final

from msgspec.structs import replace

from trimast.agent.core.effects import AgentEffect
from trimast.agent.core.events import (
    DiskWasFull,
    ExitObserved,
    OmittedFileRead,
    ProcessExited,
    ProcessMissing,
    ProcessVanished,
    VanishReason,
)
from trimast.agent.core.state import AgentState, Stamps
from trimast.agent.core.tasks.checks import stop_watching
from trimast.agent.core.tasks.exceeded_limits import (
    disk_limitation,
    disk_message,
    disk_remedy,
    job_memory_message,
    memory_limitation,
    memory_message,
    time_remedy,
)
from trimast.agent.core.tasks.reports import announce_exit, finish_task
from trimast.agent.core.tasks.task import Exit, Kill, Phase, Task
from trimast.agent.core.tasks.uploads import conclude, report_with_checkpoint
from trimast.model.jobs.info import JOBS, InstanceId
from trimast.model.jobs.placeholder_files import PlaceholderRead
from trimast.model.status_update import (
    ERROR_LINE_CHARS_MAX,
    NO_SUMMARY,
    RunSummary,
    StatusReason,
    StatusSource,
)
from trimast.model.strings import printable
from trimast.model.task_lifecycle import TaskState

EXCUSED_MAX: Final = 2
"""The exits of an instance on a full disk that use no retry. It may have filled that itself."""
_EXCUSED_REMEMBERED_MAX: Final = 10_000
_PATH_CHARS_MAX: Final = 200
_MESSAGE_CHARS_MAX: Final = 1_000


def on_disk_was_full(state: AgentState, event: DiskWasFull) -> list[AgentEffect]:
    task = state.tasks.get(event.key)
    if task is not None and task.fence == event.fence:
        task.full_disk = event.interval
    return []


def on_omitted_file_read(state: AgentState, event: OmittedFileRead) -> list[AgentEffect]:
    task = state.tasks.get(event.key)
    if task is not None and task.fence == event.fence:
        task.omitted_read = event.read
    return []


def _explain_omitted_read(read: PlaceholderRead, summary: RunSummary) -> Exit:
    """Return the failure of a task that has read a placeholder. Clients need its subject."""
    path = printable(read.path)[:_PATH_CHARS_MAX]
    message = f"it has read {path}, which was not sent with the job. {printable(read.remedy)}"
    line = printable(read.subject)[:ERROR_LINE_CHARS_MAX]
    return Exit(
        state=TaskState.FAILED,
        reason=StatusReason.CONTAINER_LIMITATION,
        message=message[:_MESSAGE_CHARS_MAX],
        exit_code=None,
        signal=None,
        limitation=None,
        summary=replace(summary, last_error_line=line),
    )


def on_exit_observed(state: AgentState, event: ExitObserved, stamps: Stamps) -> list[AgentEffect]:
    task = state.tasks.get(event.key)
    if task is None or task.fence != event.fence or task.phase is not Phase.RUNNING:
        return []  # The container of an executor has no task.
    stop_watching(state, task)
    return announce_exit(state, stamps, task)


def on_process_exited(state: AgentState, event: ProcessExited, stamps: Stamps) -> list[AgentEffect]:
    task = state.tasks[event.key]
    assert task.fence == event.fence
    assert task.phase is Phase.RUNNING
    if task.omitted_read is not None and task.kill is None:
        end = _explain_omitted_read(task.omitted_read, event.summary)
        return conclude(state, stamps, task, end)
    is_job = task.key.framework_id == JOBS
    task_state, reason = _terminal_state(task.kill, event, is_job=is_job)
    message = _describe_main_exit(event)
    if event.memory is not None and not is_job:
        message = f"{memory_message(event.memory)}; {message}"
    elif event.memory is not None and task.kill is None:
        message = job_memory_message(event.memory, task.metadata.limits)
    limitation = None
    if reason is StatusReason.CONTAINER_LIMITATION_MEMORY and event.memory is not None:
        limitation = memory_limitation(event.memory)
    if task.kill is None and task.over_disk is not None:
        task_state = TaskState.FAILED
        reason = StatusReason.CONTAINER_LIMITATION_DISK
        message = task.over_disk.reason
        if not message:
            message = disk_message(task.over_disk)
            if is_job:
                message += disk_remedy(task.over_disk)
            limitation = disk_limitation(task.over_disk)
    if task.kill is not None and task.kill.failure_reason is not None:
        message += ", killed because it exceeded its maximum run time"
        if is_job:
            message += time_remedy(task.metadata.watch)
    elif task.kill is not None and not task.kill.reports_killed:
        message += " because the agent was stopped"
    summary = event.summary
    if task.metadata.merges_stderr and event.last_output_line:
        summary = replace(summary, last_error_line=event.last_output_line)
    end = Exit(
        state=task_state,
        reason=reason,
        message=message,
        exit_code=event.exit_code,
        signal=event.signal,
        limitation=limitation,
        summary=summary,
    )
    has_exited_by_itself = task.kill is None and task.over_disk is None and event.memory is None
    if task.full_disk is not None and has_exited_by_itself:
        end = _explain_full_disk(state, task, end)
    return conclude(state, stamps, task, end)


def _explain_full_disk(state: AgentState, task: Task, end: Exit) -> Exit:
    """Return an exit as a loss, which uses no retry, or as a failure if that happens too often.

    That holds also for exit code 0, since many programs ignore a failed write.
    """
    # The attempt number is no count, since it continues that of earlier jobs with this name.
    attempt = InstanceId.parse(task.key.task_id)
    instance = (attempt.job, attempt.number)
    message = f"{end.message}{_DISK_WAS_FULL}"
    if state.excused.count(instance) >= EXCUSED_MAX:
        # The program may have been unable to write its own error.
        line = end.summary.last_error_line or f"the agent's disk was full{_DISK_REMEDY}"
        summary = replace(end.summary, last_error_line=line)
        return replace(
            end,
            state=TaskState.FAILED,
            message=f"{message}{_DISK_REMEDY}",
            exit_code=end.exit_code or None,
            summary=summary,
        )
    state.excused.append(instance)
    if len(state.excused) > _EXCUSED_REMEMBERED_MAX:
        state.excused.popleft()
    return replace(
        end, state=TaskState.LOST, reason=None, message=message, exit_code=None, signal=None
    )


def on_process_vanished(
    state: AgentState, event: ProcessVanished, stamps: Stamps
) -> list[AgentEffect]:
    """Report a task as FAILED if its executor is gone, or LOST after a reboot, as Mesos does."""
    task = state.tasks[event.key]
    assert task.fence == event.fence
    assert task.phase in {Phase.STARTING, Phase.RECOVERING, Phase.RUNNING}
    if task.omitted_read is not None and task.kill is None and task.phase is Phase.RUNNING:
        return conclude(state, stamps, task, _explain_omitted_read(task.omitted_read, NO_SUMMARY))
    if state.is_inherited(task.metadata):
        # To the launcher, a new container looks like its own crash.
        event = replace(event, reason=VanishReason.MACHINE_RESTARTED)
    if task.kill is not None and task.kill.reports_killed:
        task_state = TaskState.KILLED
        reason = None
    elif task.kill is not None and task.kill.failure_reason is not None:
        task_state = TaskState.FAILED
        reason = task.kill.failure_reason
    elif task.kill is not None or event.reason is VanishReason.MACHINE_RESTARTED:
        task_state = TaskState.LOST
        reason = StatusReason.AGENT_RESTARTED
    else:
        task_state = TaskState.FAILED
        reason = StatusReason.EXECUTOR_TERMINATED
    message = _VANISH_MESSAGES[event.reason]
    has_intact_files = event.is_at_shutdown or event.reason in _REASONS_WITH_INTACT_FILES
    if task.pid == 0 or not has_intact_files:
        return finish_task(state, stamps, task, task_state, reason=reason, message=message)
    end = Exit(
        state=task_state,
        reason=reason,
        message=message,
        exit_code=None,
        signal=None,
        limitation=None,
        summary=NO_SUMMARY,
        source=StatusSource.AGENT,
    )
    return report_with_checkpoint(state, stamps, task, end)


def on_process_missing(
    state: AgentState, event: ProcessMissing, stamps: Stamps
) -> list[AgentEffect]:
    """Report a task that the agent had accepted but not yet started when it exited."""
    task = state.tasks[event.key]
    assert task.fence == event.fence
    assert task.phase is Phase.RECOVERING
    if state.is_inherited(task.metadata):
        # It may have run: the launcher's records of starts do not survive a restart of the machine.
        vanished = ProcessVanished(event.key, event.fence, VanishReason.MACHINE_RESTARTED)
        return on_process_vanished(state, vanished, stamps)
    if task.kill is not None and task.kill.reports_killed:
        task_state = TaskState.KILLED
        reason = StatusReason.TASK_KILLED_DURING_LAUNCH
    else:
        task_state = TaskState.DROPPED
        reason = StatusReason.AGENT_RESTARTED
    message = "The agent restarted before it started the task, so the task never ran"
    return finish_task(state, stamps, task, task_state, reason=reason, message=message)


_DISK_WAS_FULL: Final = ", but the agent's disk was full, so its writes may have failed"
_DISK_REMEDY: Final = "; write less, or free space on the agent"
_REASONS_WITH_INTACT_FILES: Final = (VanishReason.LAUNCHER_DIED, VanishReason.CONTAINER_UNKNOWN)
_VANISH_MESSAGES: Final = {
    VanishReason.LAUNCHER_DIED: (
        "The task has exited, but its exit status is unknown because its launcher crashed"
    ),
    VanishReason.MACHINE_RESTARTED: "The task was terminated by a reboot of the machine",
    VanishReason.RECORDS_DAMAGED: (
        "The outcome of the task is unknown because the launcher's journal is damaged"
    ),
    VanishReason.CONTAINER_UNKNOWN: (
        "The exit status of the task is unknown because podman has failed or was interrupted, or"
        " another program has removed its container"
    ),
}


def _terminal_state(
    kill: Kill | None, event: ProcessExited, *, is_job: bool
) -> tuple[TaskState, StatusReason | None]:
    if kill is not None:
        # This applies even with exit code 0, because the task may not have completed its work.
        if kill.reports_killed:
            return TaskState.KILLED, None
        if kill.failure_reason is not None:
            return TaskState.FAILED, kill.failure_reason
        return TaskState.LOST, StatusReason.AGENT_RESTARTED
    # A program may exit with 0 although one of its processes was killed for lack of memory. The
    # task of a job then fails. For the task of a framework, the exit code counts, as in Mesos.
    if event.exit_code == 0 and not (is_job and event.memory is not None):
        return TaskState.FINISHED, None
    if event.memory is not None:
        return TaskState.FAILED, StatusReason.CONTAINER_LIMITATION_MEMORY
    return TaskState.FAILED, StatusReason.COMMAND_EXECUTOR_FAILED


def _describe_main_exit(event: ProcessExited) -> str:
    """Describe an exit with the same messages as Mesos."""
    if event.signal is None:
        return f"Command exited with status {event.exit_code}"
    return f"Command terminated with signal {strsignal(event.signal)}"
