"""Explains when a cron job runs next, and why it skipped a run."""

from collections.abc import Iterator

from master.registry.jobs.records import CronState, JobRecord
from master.registry.jobs.schedules import EARLIER_RUN, time_text


def explain_cron_job(job: JobRecord, schedule: CronState, next_run_ms: int | None) -> Iterator[str]:
    """Yield the lines that explain the state of a cron job.

    Args:
        next_run_ms: The time of the next run, None if there is none, or 0 if not yet known.
    """
    name, cron = job.info.name, job.info.cron
    assert cron is not None
    yield f"{name}: cron job with schedule {cron.schedule} ({cron.time_zone})"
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
