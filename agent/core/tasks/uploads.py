"""Delays the terminal report of a job's task until its outputs and its checkpoint are stored.

Nothing about either is journaled but its plan. The launcher keeps the exit until the masters
know it, so a restarted agent learns of the exit again and repeats the work.
"""

from typing import Final

from msgspec.structs import replace

from trimast.agent.core.effects import AgentEffect, LimitUpload, TakeCheckpoint, UploadResults
from trimast.agent.core.events import CheckpointTaken, UploadDelayed, UploadEnded
from trimast.agent.core.state import AgentState, Stamps
from trimast.agent.core.tasks.reports import (
    announce_exit,
    cancel_timers,
    make_report,
    report_terminal,
    write_report,
)
from trimast.agent.core.tasks.task import Exit, Phase, RangeStage, Task
from trimast.model.ids import JOBS
from trimast.model.jobs.checkpoints import TakenCheckpoint
from trimast.model.jobs.choices import STOPPED_UPLOAD_MS
from trimast.model.jobs.results import Upload
from trimast.model.status_update import WAITING_TO_UPLOAD, ExitStage, StatusReason
from trimast.model.task_lifecycle import TaskState

HELD_ROUNDS: Final = 25
"""How much longer RUNNING is held, so that a short task needs one report despite its upload."""
_OVER_DISK: Final = TakenCheckpoint(error="the attempt has used too much disk space")


def conclude(state: AgentState, stamps: Stamps, task: Task, end: Exit) -> list[AgentEffect]:
    """Report the exit of a task's process, or first have its results uploaded."""
    if task.key.framework_id == JOBS and state.is_inherited(task.metadata):
        # Its files may be short or zeroed, so they must be neither uploaded nor called a result.
        # And a failure may be the work of the shutdown, which signals all processes.
        if end.state in (TaskState.FINISHED, TaskState.FAILED):
            end = replace(
                end,
                state=TaskState.LOST,
                reason=StatusReason.AGENT_RESTARTED,
                message=f"{end.message}, but the machine restarted before that was recorded",
                exit_code=None,
                signal=None,
            )
        return _report(state, stamps, task, end)
    plan = task.metadata.results
    # Without a store, the outputs are only checked, which matters only after a success.
    if plan is None or not (plan.store or end.state is TaskState.FINISHED):
        return report_with_checkpoint(state, stamps, task, end)
    assert state.agent_id is not None
    effects = _hold_report(state, stamps, task, end)
    upload = UploadResults(state.agent_id, task.key, task.fence, plan)
    if end.state in (TaskState.FINISHED, TaskState.FAILED):
        return [*effects, upload]
    return [*effects, upload, LimitUpload(task.key, task.fence, STOPPED_UPLOAD_MS)]


def _hold_report(state: AgentState, stamps: Stamps, task: Task, end: Exit) -> list[AgentEffect]:
    task.phase = Phase.UPLOADING
    task.exit = end
    cancel_timers(state, task)
    if (held := state.held_reports.get(task.key)) is not None:
        held.rounds -= HELD_ROUNDS
    effects = announce_exit(state, stamps, task)
    task.kill = None
    return effects


def report_with_checkpoint(
    state: AgentState, stamps: Stamps, task: Task, end: Exit
) -> list[AgentEffect]:
    """Report the exit of a task's process, or first have its checkpoint taken."""
    plan = task.metadata.checkpoint
    if plan is None or (end.state is TaskState.FINISHED and not plan.is_taken_after_success):
        return _report(state, stamps, task, end)
    if task.over_disk is not None:
        # A checkpoint is never deleted for space, so this one would keep the disk full.
        summary = replace(end.summary, checkpoint=_OVER_DISK)
        return _report(state, stamps, task, replace(end, summary=summary))
    assert state.agent_id is not None
    take = TakeCheckpoint(
        state.agent_id, task.key, task.fence, plan, task.metadata.results, task.full_disk
    )
    return [*_hold_report(state, stamps, task, end), take]


def on_checkpoint_taken(
    state: AgentState, event: CheckpointTaken, stamps: Stamps
) -> list[AgentEffect]:
    task = state.tasks[event.key]
    end = task.exit
    assert (task.fence, task.phase) == (event.fence, Phase.UPLOADING)
    assert end is not None
    task.exit = None
    summary = replace(end.summary, checkpoint=event.checkpoint)
    return _report(state, stamps, task, replace(end, summary=summary))


def on_upload_delayed(state: AgentState, event: UploadDelayed, stamps: Stamps) -> list[AgentEffect]:
    """Report why a task that has exited still counts as running."""
    task = state.tasks[event.key]
    assert task.fence == event.fence
    assert task.phase is Phase.UPLOADING or task.range_stage is RangeStage.CUT
    if task.state is TaskState.KILLING or not task.is_live:
        return []
    message = f"{WAITING_TO_UPLOAD}: {event.reason}"
    report = make_report(
        state, stamps, task, TaskState.RUNNING, message=message, exit_stage=ExitStage.UPLOAD_DELAYED
    )
    return write_report(state, task, report)


def on_upload_ended(state: AgentState, event: UploadEnded, stamps: Stamps) -> list[AgentEffect]:
    task = state.tasks[event.key]
    end = task.exit
    assert (task.fence, task.phase) == (event.fence, Phase.UPLOADING)
    assert end is not None
    task.exit = None
    return report_with_checkpoint(state, stamps, task, judge_upload(task, end, event))


def judge_upload(task: Task, end: Exit, event: UploadEnded) -> Exit:
    """Return the exit of a task, or of a member of its range, after the upload of its results."""
    plan = task.metadata.results
    assert plan is not None
    has_succeeded = end.state is TaskState.FINISHED
    missing = () if task.metadata.is_further_node else event.missing
    problems: list[str] = []
    if has_succeeded and missing:
        problems.append(
            f"no file in its sandbox matches the output {missing[0][:100]!r}; write it below "
            "$MESOS_SANDBOX, or correct --outputs"
        )
    if event.error:
        failure = f"be uploaded to {plan.store}" if plan.store else "be checked"
        problems.append(f"its results could not {failure}: {event.error}")
    if not plan.store:
        upload = Upload.NONE
    elif event.error:
        upload = Upload.FAILED
    else:
        upload = Upload.STORED
    message = end.message
    if problems:
        separator = ", but " if has_succeeded else "; "
        message += separator + problems[-1]
    end = replace(end, message=message, summary=replace(end.summary, upload=upload))
    if has_succeeded and problems:
        end = replace(end, state=TaskState.FAILED, reason=StatusReason.COMMAND_EXECUTOR_FAILED)
        # A kill limits the time for the upload, so the error is not the task's failure.
        if task.kill is not None and not missing:
            if task.kill.reports_killed:
                end = replace(end, state=TaskState.KILLED, reason=None)
            else:
                end = replace(end, state=TaskState.LOST, reason=StatusReason.AGENT_RESTARTED)
    return end


def _report(state: AgentState, stamps: Stamps, task: Task, end: Exit) -> list[AgentEffect]:
    report = make_report(
        state,
        stamps,
        task,
        end.state,
        source=end.source,
        reason=end.reason,
        message=end.message,
        exit_code=end.exit_code,
        signal=end.signal,
        limitation=end.limitation,
        summary=end.summary,
    )
    return report_terminal(state, task, report)
