"""The problems of jobs that `trimast status` reports."""

from collections.abc import Iterator
from typing import Final

from trimast.model.jobs.scarcity import CAUSES, Cause
from trimast.model.status import ClusterSummary, FailingJob, FailureKind, advise_on_set_aside
from trimast.model.strings import pluralize
from trimast.model.units import format_duration
from trimast.monitoring.problem import NAMED_MAX, Problem, mention_more

JOB_WAIT_MAX_MS: Final = 3_600_000
"""This is also the limit of the alert in alerts.yml."""


def _file_problems(summary: ClusterSummary) -> Iterator[Problem]:
    jobs = summary.underreplicated_jobs
    for name in sorted(jobs, key=lambda name: (jobs[name], name))[:NAMED_MAX]:
        if jobs[name]:
            yield Problem(
                f"a file of job {name} is on only {pluralize(jobs[name], 'master')}",
                "start the masters that are down; look for content_copy_failed in the others' logs",
            )
        else:
            yield Problem(
                f"a file of job {name} is on no master that responds",
                f"submit the job again with its files, or: trimast job cancel {name}",
            )
    if len(jobs) > NAMED_MAX:
        yield Problem(
            f"{len(jobs)} jobs in total have files with too few copies", "trimast status --json"
        )


def _advise_on_failure(job: FailingJob) -> str:
    if not job.skipped_runs:
        return (
            f"find the cause: trimast job logs --stderr {job.failed_job}; then submit the job "
            f"again, or: trimast job cancel {job.name}"
        )
    remedy = f"trimast explain job {job.failed_job}"
    if job.failed_job != job.name:
        remedy += f"; if it hangs: trimast job cancel {job.failed_job}, and set a time limit"
    return remedy


def list_service_notes(summary: ClusterSummary) -> list[str]:
    """Describe the services that lack instances, but concern only their owners."""
    notes = {
        service.name: str(service) for service in summary.short_services if not service.is_problem
    }
    for job in summary.jobs.failing:
        if not job.is_problem:
            notes[job.name] = f"it has not served yet; {job.reason}"
    lines = [f"service {name}: {note}" for name, note in notes.items()]
    if len(lines) > NAMED_MAX:
        return [*lines[:NAMED_MAX], "more services are held or have not served; see: trimast jobs"]
    return lines


def find_job_problems(summary: ClusterSummary) -> Iterator[Problem]:
    yield from _file_problems(summary)
    jobs = summary.jobs
    for name, count in list(summary.lost_results.items())[:NAMED_MAX]:
        yield Problem(
            f"job {name} has lost {pluralize(count, 'result')}",
            f"trimast job retry --lost {name}; if it must not run again: trimast job forget {name}",
        )
    if len(summary.lost_results) > NAMED_MAX:
        yield Problem(
            f"{len(summary.lost_results)} jobs in total have lost results",
            "trimast jobs --completed --json",
        )
    for scarce in summary.scarce_results:
        if scarce.cause is Cause.UNREACHABLE:
            yield Problem(
                f"results of {scarce.describe_jobs()} cannot be read: {CAUSES[scarce.cause]}",
                f"start those agents; if they are gone: trimast job retry --lost {scarce.jobs[0]}",
            )
    for name in jobs.set_aside[:NAMED_MAX]:
        yield Problem(f"job {name} is set aside after an internal error", advise_on_set_aside(name))
    yield from mention_more(jobs.set_aside, "jobs are set aside")
    failing = [job for job in jobs.failing if job.is_problem]
    for job in failing[:NAMED_MAX]:
        kind = "cron job" if job.kind is FailureKind.CRON else "service"
        yield Problem(f"{kind} {job.name}: {job.reason}", _advise_on_failure(job))
    if failing and (total := sum(jobs.failing_counts.values())) > NAMED_MAX:
        yield Problem(f"{total} jobs in total are failing", "trimast jobs")
    explained = {job.name for job in failing[:NAMED_MAX] if job.kind is FailureKind.CRASH_LOOP}
    short = [
        service
        for service in summary.short_services
        if service.is_problem and service.name not in explained
    ]
    for service in short[:NAMED_MAX]:
        yield Problem(
            f"service {service.name}: {service}",
            f"trimast explain job {service.name}; if it is not needed, cancel it, and forget it",
        )
    yield from mention_more(short, "services lack instances")
    if jobs.longest_waiting is not None and jobs.longest_waiting.waited_ms > JOB_WAIT_MAX_MS:
        name = jobs.longest_waiting.name
        waited_ms = jobs.longest_waiting.waited_ms
        yield Problem(
            f"job {name} has been waiting for {format_duration(waited_ms)}",
            f"trimast explain job {name}",
        )
