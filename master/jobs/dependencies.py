"""Checks whether the dependencies of a job have finished."""

from collections.abc import Iterator

from master.registry.jobs.records import JobRecord, JobState
from master.registry.jobs.state import JobsState
from trimast.model.ids import JobName


class NeverStarts(Exception):
    """A dependency of the job can no longer succeed."""


def pending_dependencies(jobs: JobsState, job: JobRecord) -> Iterator[JobName]:
    """Yield the names of the dependencies that have not finished.

    Raises:
        NeverStarts: A dependency has failed, was cancelled or was removed.
    """
    for dependency in job.info.after:
        name = dependency.job
        other = jobs.records.get(name)
        if other is None or other.index > job.index:
            # A later job may have the same name.
            if not dependency.may_fail and name not in job.met:
                raise NeverStarts(f"its dependency {name} was removed")
            continue
        if other.ended_at_ms is None:
            yield name
        elif not dependency.may_fail and (state := jobs.state_of(other)) is not JobState.DONE:
            raise NeverStarts(f"its dependency {name} has {_OUTCOMES[state]}")


_OUTCOMES = {JobState.FAILED: "failed", JobState.CANCELLED: "been cancelled"}
