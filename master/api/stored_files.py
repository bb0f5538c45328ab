"""Refuses to start a job again whose files the masters have deleted."""

from collections.abc import Awaitable, Callable, Iterable

from trimast.auth.principal import current_principal
from trimast.master.api.router import ApiError
from trimast.master.content.store import files_of
from trimast.master.registry.jobs.dependencies import dependents_of
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.state import JobsState
from trimast.model.access import Verb
from trimast.model.jobs.info import JobInfo

ObtainFile = Callable[[str], Awaitable[str | None]]
"""Makes sure that this master has a stored file. Returns why that has failed, or None."""


async def obtain_files(obtain_file: ObtainFile, names: Iterable[str]) -> str | None:
    """Make sure that this master has these files. Return the first error, or None."""
    for name in names:
        if error := await obtain_file(name):
            return error
    return None


async def check_retry(obtain_file: ObtainFile, jobs: JobsState, job: JobRecord) -> None:
    """Raise ApiError if a retry would start a job, or revive a dependent, without its files."""
    if job.info.name not in jobs.records or not _may_control(job):
        return  # The retry is refused for that reason.
    dependents = [jobs.records[name] for name in dependents_of(jobs, job.info.name)]
    revived = [dependent for dependent in dependents if dependent.is_cancelled_by_dependency]
    for retried in (job, *revived):
        await check_revival(obtain_file, retried, retried.info)


async def check_revival(obtain_file: ObtainFile, job: JobRecord, info: JobInfo) -> None:
    """Raise ApiError if a finished job would run as `info` with a file that it has lost."""
    # A dependent that the caller cannot forget must not prevent a retry.
    if job.ended_at_ms is None or not _may_control(job):
        return
    # Other names are not looked up, because the caller may have guessed those of another user.
    kept = set(files_of(info)).intersection(files_of(job.info))
    if error := await obtain_files(obtain_file, kept):
        raise ApiError(
            409,
            f"a file of {info.name} is not available: {error}; masters keep the files of a finished"
            f" job for up to an hour, so run `trimast job forget {info.name}` and submit it again",
        )


def _may_control(job: JobRecord) -> bool:
    return current_principal().validate_permission(Verb.CONTROL, job.owner) is None
