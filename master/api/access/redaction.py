"""Removes what only the readers of a job's output may see from the rows of listings.

The message of a task is free text. It may quote an item, a path, a URL or a line of output.
"""

from dataclasses import replace
from typing import TypeVar

from msgspec import structs

from trimast.auth.principal import current_principal
from trimast.master.leader.scheduler.memory.failing_agents import FailedStart
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.state import RegistryState
from trimast.master.views.jobs.attempts import AttemptRow
from trimast.master.views.jobs.failure_groups import FailureGroup
from trimast.master.views.jobs.report import JobReport
from trimast.master.views.jobs.rows import (
    HIDDEN_FAILURES,
    InstanceRow,
    JobDetails,
    JobRow,
    describe_state,
)
from trimast.master.views.rows import TaskRow
from trimast.model.access import Verb
from trimast.model.status import JobSummary

_Row = TypeVar("_Row", AttemptRow, FailureGroup, InstanceRow)


def may_read_output(owner: str) -> bool:
    """Return whether the caller may read the output of this user's work."""
    return current_principal().validate_permission(Verb.LOGS, owner) is None


def without_output(job: JobRecord, rows: list[_Row]) -> list[_Row]:
    """Return the rows without items, messages and stderr, unless the caller may read those."""
    if may_read_output(job.owner):
        return rows
    return [_redact_row(row) for row in rows]


def _redact_row(row: _Row) -> _Row:
    if isinstance(row, InstanceRow):
        return replace(
            row, message="", restart_reason="", last_error_line="", item="", parameters={}
        )
    if isinstance(row, FailureGroup):
        return replace(row, message=str(row.reason), last_error_line="", item="")
    return replace(
        row, message=str(row.reason), last_error_line="", resume_note="", item="", parameters={}
    )


def redact_task(row: TaskRow, owner: str) -> TaskRow:
    if may_read_output(owner):
        return row
    return replace(row, message="", item="")


def redact_job(registry: RegistryState, job: JobRecord, row: JobRow) -> JobRow:
    """Hide how a service or a cron job fails. Why a job is held or cancelled stays visible."""
    if not row.reason or may_read_output(job.owner):
        return row
    reason = describe_state(
        registry, job, row.mixed_inputs, row.done_on_full_disk, with_messages=False
    )
    return structs.replace(row, reason=reason)


def redact_details(registry: RegistryState, job: JobRecord, details: JobDetails) -> JobDetails:
    if may_read_output(job.owner):
        return details
    rollout = details.rollout
    if rollout is not None:
        rollout = replace(rollout, reason=_hide(rollout.reason), error=_hide(rollout.error))
    return replace(
        details,
        job=redact_job(registry, job, details.job),
        instances=without_output(job, details.instances),
        failures=without_output(job, details.failures),
        successes=without_output(job, details.successes),
        attempts=without_output(job, details.attempts),
        rollout=rollout,
    )


def redact_report(job: JobRecord, report: JobReport) -> JobReport:
    if may_read_output(job.owner):
        return report
    durations = report.durations
    if durations is not None:
        stragglers = [replace(straggler, item="") for straggler in durations.stragglers]
        durations = replace(durations, stragglers=stragglers)
    groups = without_output(job, report.failure_groups)
    return replace(report, failure_groups=groups, durations=durations)


def redact_summary(summary: JobSummary) -> JobSummary:
    failing = []
    for job in summary.failing:
        if may_read_output(job.owner):
            failing.append(job)
        else:
            failing.append(job.without_message())
    return replace(summary, failing=failing)


def describe_failed_start(start: FailedStart) -> str:
    if may_read_output(start.owner):
        return f"job {start.job}: {start.message}"
    return f"job {start.job}"


def _hide(message: str) -> str:
    return HIDDEN_FAILURES if message else ""
