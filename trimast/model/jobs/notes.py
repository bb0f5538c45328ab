"""Finds parts of a valid job that probably do not do what its author expects."""

from collections.abc import Iterator
from typing import Final

from trimast.model.jobs.image_reference import is_local, is_tag
from trimast.model.jobs.info import JobInfo
from trimast.model.task import image_name_of
from trimast.model.units import duration_text

_NOTES_MAX: Final = 5


def list_notes(job: JobInfo) -> list[str]:
    """Return warnings for the submitter. They quote no value, since that may be a password."""
    variables = job.run.template.command.environment
    names = [name for name, value in variables if "${NOMAD_" in value]
    notes = [
        f"env: {name} contains ${{NOMAD_...}}, which is passed on literally; set it in the command"
        " instead, from variables such as $PORT and $TRIMAST_TASK_NUMBER"
        for name in names[:_NOTES_MAX]
    ]
    if len(names) > _NOTES_MAX:
        notes.append(f"env: so do {len(names) - _NOTES_MAX} more variables")
    if job.policy.is_service and job.count > 1 and _has_local_image(job):
        notes.append(
            "image: each agent runs its own copy of a local image, so the instances may differ;"
            " give each build its own tag, or push it to a registry"
        )
    if job.policy.is_service and {"end", "fail"}.intersection(job.policy.notify_on):
        notes.append("notify: a service ends only when it stops for good, and not at a restart")
    return notes


def _has_local_image(job: JobInfo) -> bool:
    name = image_name_of(job.run.template)
    return is_tag(name) and is_local(name)


def note_long_grace(job: JobInfo, limit_ms: int) -> Iterator[str]:
    """Yield a note if the policy shortens a job's grace period."""
    grace_ms = job.run.template.kill_grace_ms or 0
    if grace_ms > limit_ms:
        yield (
            f"kill_grace: {duration_text(grace_ms)} is shortened to {duration_text(limit_ms)},"
            " the cluster's `kill_grace_max_ms`"
        )
