"""Tells when a task has run. Its usage and the record of its attempt both follow from this.

The record of a task can outlive its process by far: a report may wait for an absent agent, and a
dead machine sends none.
"""

from typing import Final, NamedTuple

from trimast.master.registry.clock import ClockReading
from trimast.master.registry.records import AgentRecord, TaskRecord
from trimast.model.jobs.info import JOBS
from trimast.model.status_update import StatusUpdate
from trimast.model.task_lifecycle import TaskState

RETURN_WINDOW_MS: Final = 60_000
"""A task that is found gone this soon after its agent's return has ended during the absence."""
_STARTED: Final = {TaskState.RUNNING, TaskState.KILLING, TaskState.FINISHED}
_REFUSED: Final = {TaskState.DROPPED, TaskState.ERROR}


class Run(NamedTuple):
    """The start and the end of a task on the cluster clock. They are equal if it has not run."""

    start_ms: int
    end_ms: int

    @property
    def duration_ms(self) -> int:
        return self.end_ms - self.start_ms


def measure_run(
    task: TaskRecord, agent: AgentRecord | None, clock: ClockReading, last: StatusUpdate | None
) -> Run:
    """Return the run of a task so far, or the whole run if `last` is its terminal update."""
    end_ms = max(task.launched_clock_ms, _find_end_ms(task, agent, clock, last))
    if last is not None and last.summary is not None and last.summary.run_ms:
        return Run(max(0, end_ms - last.summary.run_ms), end_ms)
    if not _has_started(task, last):
        return Run(end_ms, end_ms)
    return Run(task.launched_clock_ms, end_ms)


def _find_end_ms(
    task: TaskRecord, agent: AgentRecord | None, clock: ClockReading, last: StatusUpdate | None
) -> int:
    if last is not None and last.sequence and not _has_vanished(task, last):
        reported_ms = last.timestamp_ms - clock.skew_ms
        # Any other time is from a wrong clock.
        if task.launched_clock_ms <= reported_ms <= clock.clock_ms:
            return reported_ms
    if agent is not None and agent.absence is not None:
        return min(agent.absence.since_ms, clock.clock_ms)
    if last is not None and _has_vanished(task, last) and agent and agent.last_absence:
        left_ms, returned_ms = agent.last_absence
        is_just_back = clock.clock_ms < returned_ms + RETURN_WINDOW_MS
        if task.launched_clock_ms < returned_ms and is_just_back:
            return left_ms
    return clock.clock_ms


def _has_vanished(task: TaskRecord, last: StatusUpdate) -> bool:
    """Return whether nobody has seen the end of a task. An executor reports no exit status."""
    has_exited = last.exit_code is not None or last.signal is not None
    return not (has_exited or last.state is TaskState.FINISHED or task.info.executor)


def _has_started(task: TaskRecord, last: StatusUpdate | None) -> bool:
    if last is not None and last.state in _REFUSED:
        return False
    # An executor can work without reporting that.
    if task.framework_id != JOBS or task.state in _STARTED:
        return True
    return last is not None and (last.summary is not None or last.state in _STARTED)
