"""Turns the terminal status update of a task into the record of its attempt."""

from typing import Final

from trimast.master.registry.jobs.attempts import BLAME, Attempt, Blame, EndReason
from trimast.master.registry.jobs.lifecycle import NEVER_STARTED, AttemptOutcome, stop_task
from trimast.master.registry.jobs.records import StopReason
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.ids import TaskId
from trimast.model.jobs.results import Upload
from trimast.model.releases import FeatureGate
from trimast.model.status_update import RunSummary, StatusReason, StatusUpdate
from trimast.model.task_lifecycle import TaskState

MESSAGE_CHARS_MAX: Final = 500
"""Jobs keep many messages, and a message may contain a command or a URI."""
LINE_CHARS_MAX: Final = 200
TAG_MOVED: Final = "it ran another image than the rest of its job, because the tag was moved"
_STOPS: Final = {
    StopReason.LOST: (EndReason.LOST, "its agent was lost"),
    StopReason.DRAINED: (EndReason.DRAINED, "its agent was drained"),
    StopReason.MOVED: (EndReason.MOVED, "a user moved it to another agent"),
    StopReason.SPREAD: (EndReason.MOVED, "it was moved to spread its service"),
    StopReason.PREEMPTED: (
        EndReason.PREEMPTED,
        "it was preempted by a job with a higher priority or a guarantee",
    ),
    StopReason.RESTARTED: (EndReason.RESTARTED, "a user restarted it"),
    StopReason.IMAGE_CHANGED: (EndReason.RESTARTED, TAG_MOVED),
    StopReason.CANCELLED: (EndReason.CANCELLED, "its job was cancelled"),
    StopReason.WITHDRAWN: (EndReason.CANCELLED, "a user cancelled it"),
    StopReason.UPDATED: (EndReason.UPDATED, "its job was updated"),
    StopReason.GANG: (EndReason.GANG, "another instance of its gang had to restart"),
    StopReason.DONE: (EndReason.SUPERSEDED, "an earlier attempt has succeeded"),
}
_FAILURES: Final = {
    StatusReason.CONTAINER_LIMITATION_MEMORY: EndReason.OUT_OF_MEMORY,
    StatusReason.CONTAINER_LIMITATION_DISK: EndReason.OUT_OF_DISK,
    StatusReason.MAX_COMPLETION_TIME_REACHED: EndReason.TIME_LIMIT,
    StatusReason.CONTAINER_LAUNCH_FAILED: EndReason.NEVER_STARTED,
}
_NOTHING_MEASURED: Final = RunSummary()


def abandon_task(state: RegistryState, task_id: TaskId, reason: StopReason) -> TaskRecord:
    """Stop a task for whose end no instance waits. Its agent may never report, so record it now."""
    task = stop_task(state, task_id)
    if state.follows(FeatureGate.MEASURE_RUNS):
        record = describe_unreported(state, task, reason)
        state.jobs.attempts.revise(task.instance_id.job, record)
    return task


def describe_unreported(state: RegistryState, task: TaskRecord, stopping: StopReason) -> Attempt:
    """Return the record of an attempt that ends without a report, as far as its run is known."""
    run = state.run_of(task)
    reason, message = _STOPS[stopping]
    return Attempt(
        number=task.instance_id.number,
        attempt=task.instance_id.attempt,
        agent_id=task.agent_id,
        reason=reason,
        ended_at_ms=max(0, state.clock.to_wall(run.end_ms)),
        run_ms=max(0, run.duration_ms),
        message=message,
    )


def describe_attempt(
    state: RegistryState,
    task: TaskRecord,
    update: StatusUpdate,
    outcome: AttemptOutcome,
    stopping: StopReason | None,
    at_ms: int,
    *,
    is_image_rejected: bool = False,
) -> Attempt:
    """Return the record of an attempt.

    Args:
        stopping: Why the masters were stopping it. The agent does not know who ordered a kill.
        at_ms: The time of the commit. It bounds the end time, which is by the agent's clock.
        is_image_rejected: Whether it has failed only because its job is pinned to another image.
    """
    summary = update.summary or _NOTHING_MEASURED
    is_success = outcome is AttemptOutcome.SUCCEEDED
    reason = _find_reason(update, outcome, is_image_rejected=is_image_rejected)
    # Agents give this general reason to no other task of a job.
    has_read_placeholder = update.reason is StatusReason.CONTAINER_LIMITATION
    if has_read_placeholder and state.follows(FeatureGate.PLACEHOLDERS):
        reason = EndReason.FILE_OMITTED
    message = update.message or str(update.state)
    is_stopped_before_start = False
    if stopping is not None and not is_success:
        stop_reason, message = _STOPS[stopping]
        if summary.upload is Upload.FAILED:
            message += "; its results could not be uploaded"
        if outcome not in NEVER_STARTED:
            reason = stop_reason
        else:
            is_stopped_before_start = BLAME[stop_reason] is Blame.REQUEST
    elif update.state is TaskState.KILLED:
        message = f"a user killed it: {message}"
    ended_at_ms = min(at_ms, max(task.launched_at_ms, update.timestamp_ms))
    run_ms = summary.run_ms
    is_unmeasured = update.summary is None and reason is not EndReason.NEVER_STARTED
    if is_unmeasured or (not run_ms and state.follows(FeatureGate.MEASURE_RUNS)):
        run = state.run_of(task, update)
        ended_at_ms = max(0, state.clock.to_wall(run.end_ms))
        run_ms = run.duration_ms
    start_error = update.start_error if reason is EndReason.NEVER_STARTED else None
    return Attempt(
        number=task.instance_id.number,
        attempt=task.instance_id.attempt,
        agent_id=task.agent_id,
        reason=reason,
        ended_at_ms=ended_at_ms,
        run_ms=run_ms,
        exit_code=0 if is_success else update.exit_code,
        signal=None if is_success else update.signal,
        peak_memory_bytes=summary.peak_memory_bytes,
        cpu_ms=summary.cpu_ms,
        message=message[:MESSAGE_CHARS_MAX],
        last_error_line=summary.last_error_line[:LINE_CHARS_MAX],
        is_stored=summary.upload is Upload.STORED,
        is_stopped_before_start=is_stopped_before_start,
        start_error=start_error,
    )


def explain_loss(update: StatusUpdate, *, is_inherited: bool) -> EndReason:
    """Return the exact reason why an attempt was lost.

    Args:
        is_inherited: Whether it was launched for an earlier incarnation of its agent.
    """
    if update.reason is StatusReason.EXECUTOR_TERMINATED:
        return EndReason.LAUNCHER_FAILED
    has_exited = update.exit_code is not None or update.signal is not None
    if is_inherited and not has_exited:
        return EndReason.MACHINE_RESTARTED
    if update.reason is StatusReason.AGENT_RESTARTED:
        return EndReason.AGENT_STOPPED
    return EndReason.LOST


def _find_reason(
    update: StatusUpdate, outcome: AttemptOutcome, *, is_image_rejected: bool
) -> EndReason:
    if outcome is AttemptOutcome.SUCCEEDED:
        return EndReason.EXITED
    if outcome in NEVER_STARTED or outcome is AttemptOutcome.INVALID:
        return EndReason.NEVER_STARTED
    if outcome is AttemptOutcome.KILLED:
        return EndReason.KILLED
    if outcome is not AttemptOutcome.FAILED:
        return EndReason.LOST
    if is_image_rejected:
        return EndReason.IMAGE_CHANGED
    if update.reason in _FAILURES:
        return _FAILURES[update.reason]
    if update.healthy is False and update.reason is not StatusReason.COMMAND_EXECUTOR_FAILED:
        return EndReason.HEALTH_CHECK
    if update.exit_code:
        return EndReason.EXITED
    if update.signal is not None:
        return EndReason.SIGNALLED
    has_upload_failed = update.summary is not None and update.summary.upload is Upload.FAILED
    if has_upload_failed:
        return EndReason.UPLOAD_FAILED
    if update.exit_code == 0 and update.reason is StatusReason.COMMAND_EXECUTOR_FAILED:
        return EndReason.OUTPUT_MISSING
    if update.exit_code is None:
        return EndReason.LOST
    return EndReason.SIGNALLED
