"""Checks a job against a user's permissions, which may have changed since its submission."""

from master.registry.jobs.records import JobRecord
from trimast.model.access import Grant, Verb, validate_permission, validate_run


def validate_start(user: str, grant: Grant | None, job: JobRecord) -> str | None:
    """Return an error if the user may not start instances of the job, or None."""
    versions = (job.info, job.rejected, None if job.good is None else job.good.info)
    unix_users = [info.template.command.user for info in versions if info is not None]
    return validate_permission(user, grant, Verb.RUN) or validate_run(
        user, grant, job.info.role, unix_users
    )
