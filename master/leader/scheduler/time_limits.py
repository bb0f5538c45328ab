"""Derives from a job's time limit how long an instance can hold its resources."""

from typing import Final

from trimast.model.jobs.choices import STOPPED_UPLOAD_MS
from trimast.model.jobs.info import JobInfo

START_MS: Final = 10_000
"""The time that is allowed for a start. A time limit runs only once the process does."""
UPLOAD_MS: Final = 60_000
"""The time that is allowed for storing results, beyond the time limit."""
REPORT_MS: Final = 5_000
"""The time that is allowed for delivering a stop, and for committing the exit."""


def allowed_run_ms(job: JobInfo) -> int | None:
    """Return the time from the start of a process to its last stop, or None if it is unlimited."""
    if job.time_limit_ms is None or job.policy.is_service:
        return None
    if not job.run.store:
        return job.time_limit_ms
    # An upload follows the grace period, and gets another one if it is stopped.
    return job.time_limit_ms + (job.run.template.kill_grace_ms or 0) + UPLOAD_MS


def allowed_stop_ms(job: JobInfo) -> int:
    """Return the time from a stop until the resources are free."""
    stop_ms = (job.run.template.kill_grace_ms or 0) + REPORT_MS
    if job.run.store:
        return stop_ms + STOPPED_UPLOAD_MS
    return stop_ms


def longest_stay_ms(job: JobInfo) -> int | None:
    """Return the time from a launch until the resources are free, or None if it is unlimited."""
    run_ms = allowed_run_ms(job)
    if run_ms is None:
        return None
    return START_MS + run_ms + allowed_stop_ms(job)
