"""Compares a job with the present permissions of a client: they may have changed since it came."""

from master.registry.jobs.records import JobRecord
from trimast.model.access import Grant, Verb, validate_permission, validate_run


def why_not_start(client: str, grant: Grant | None, job: JobRecord) -> str | None:
    """Why the client may not have instances of the job started; None if it may."""
    versions = (job.info, job.rejected, None if job.good is None else job.good.info)
    users = [info.template.command.user for info in versions if info is not None]
    return validate_permission(client, grant, Verb.RUN) or validate_run(
        client, grant, job.info.role, users
    )
