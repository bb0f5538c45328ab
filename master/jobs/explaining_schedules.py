"""Explains when a schedule runs its job, and why it has not."""

from collections.abc import Iterator

from master.registry.jobs.records import CronState, JobRecord
from master.registry.jobs.schedules import EARLIER_RUN, time_text


def explain_schedule(job: JobRecord, schedule: CronState, next_run_ms: int | None) -> Iterator[str]:
    """
    Args:
        next_run_ms: None if there is none; 0 if it is not known yet.
    """
    name, cron = job.info.name, job.info.cron
    assert cron is not None
    yield f"{name}: is a schedule, and runs its job at {cron.schedule} ({cron.time_zone})"
    if job.cancelled:
        yield f"  it was cancelled: {job.cancelled}"
    elif job.held:
        yield f"  it is held: {job.held}. Release it: trimast job release {name}"
    elif next_run_ms is None:
        yield f"  no run is planned; the leader may not know the time zone {cron.time_zone}"
    elif next_run_ms:
        yield f"  next run: {time_text(next_run_ms)}"
    if schedule.skipped_ms:
        why = schedule.skipped_why or EARLIER_RUN
        yield f"  skipped {time_text(schedule.skipped_ms)}: {why}"
    if schedule.runs:
        yield f"  last run: {schedule.runs[-1]}"
