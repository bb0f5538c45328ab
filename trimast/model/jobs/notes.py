"""Finds parts of a valid job that probably do not do what its author expects."""

from typing import Final

from trimast.model.jobs.info import JobInfo

_NOTES_MAX: Final = 5


def list_notes(job: JobInfo) -> list[str]:
    """Return warnings for the submitter. They quote no value, since that may be a password."""
    variables = job.run.template.command.environment
    names = [name for name, value in variables if "${NOMAD_" in value]
    return [
        f"env: {name} contains ${{NOMAD_...}}, which is passed on literally; set it in the command"
        " instead, from variables such as $PORT and $TRIMAST_TASK_NUMBER"
        for name in names[:_NOTES_MAX]
    ]
