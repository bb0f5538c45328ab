"""The base class of job commands, and the check of a job against its owner's permissions."""

from typing import Final

from trimast.master.registry.command import Command
from trimast.master.registry.jobs.records import JobRecord
from trimast.model.access import Grant, Verb, validate_permission, validate_run

_INSTANCES_EACH: Final = 3
"""Starting or finishing an instance costs about a third as much as a small command."""


class JobCommand(Command):
    """A command that changes jobs."""


def weight_of(instances: int) -> int:
    """Return the weight of a command that starts or finishes this many instances."""
    return 1 + instances // _INSTANCES_EACH


def format_numbers(numbers: tuple[int, ...]) -> str:
    return ", ".join(map(str, numbers))


def validate_start(user: str, grant: Grant | None, job: JobRecord) -> str | None:
    """Return an error if the user may not start instances of the job, or None."""
    # A retry or a rollback starts another version, which may run as another Unix user.
    unix_users = [info.run.template.command.user for info in job.versions]
    return validate_permission(user, grant, Verb.RUN) or validate_run(
        user, grant, job.info.policy.role, unix_users
    )
