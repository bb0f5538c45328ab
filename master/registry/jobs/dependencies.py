"""Dependencies between jobs: what a job waits for, and what follows if a dependency fails."""

from collections.abc import Iterator
from typing import Final

from master.registry.jobs.records import JobRecord, JobState
from master.registry.jobs.state import JobsState
from trimast.model.ids import JobName

_OUTCOMES: Final = {JobState.FAILED: "failed", JobState.CANCELLED: "been cancelled"}


def pending_dependencies(jobs: JobsState, job: JobRecord) -> list[JobName]:
    """Return the dependencies that have not finished. A job that has started waits for none."""
    found = (other for _, other in _dependencies(jobs, job, only_required=False) if other)
    return [other.info.name for other in found if other.ended_at_ms is None]


def validate_dependencies(jobs: JobsState, job: JobRecord) -> str | None:
    """Return why the job can never start because of a dependency, or None."""
    for name, other in _dependencies(jobs, job, only_required=True):
        if other is None:
            if name not in job.met:
                return f"its dependency {name} was removed"
        elif (state := jobs.state_of(other)) in _OUTCOMES:
            return f"its dependency {name} has {_OUTCOMES[state]}"
    return None


def is_blocked(jobs: JobsState, job: JobRecord) -> bool:
    """Return whether dependencies keep the job from starting."""
    return bool(
        job.info.after and (pending_dependencies(jobs, job) or validate_dependencies(jobs, job))
    )


def dependents_of(jobs: JobsState, name: JobName) -> list[JobName]:
    """Return the jobs that depend on a job, directly or through others, nearest first."""
    found, seen = [name], {name}
    for each in found:
        for dependent in jobs.dependents.get(each, ()):
            if dependent not in seen:
                seen.add(dependent)
                found.append(dependent)
    return found[1:]


def _dependencies(
    jobs: JobsState, job: JobRecord, *, only_required: bool
) -> Iterator[tuple[JobName, JobRecord | None]]:
    """Yield each dependency with its record, which is None if it was removed."""
    for dependency in () if job.next else job.info.after:
        if not (only_required and dependency.may_fail):
            other = jobs.records.get(dependency.job)
            # A later job may have the same name.
            yield dependency.job, other if other and other.index <= job.index else None
