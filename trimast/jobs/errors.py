"""Errors that `trimast.jobs` raises, besides those of `trimast.net.errors`."""

import warnings
from collections.abc import Mapping

from trimast.net.responses import JobRow, Submission


class JobFailed(Exception):
    """The job finished unsuccessfully. The message contains the reason.

    Attributes:
        outcome: The message of `Job.wait` without the names of the job and its instances, or None.
    """

    outcome: str | None = None


class CallFailed(JobFailed):
    """A call of `map` has neither returned nor raised: it crashed, was killed, or never ran."""


class ResultsMissing(JobFailed):
    """The output of some instances cannot be read. The message names them, and the remedy.

    Attributes:
        missing: The reason for each of these instances, by number.
    """

    def __init__(self, message: str, missing: Mapping[int, str] | None = None) -> None:
        super().__init__(message)
        self.missing = dict(missing or {})


class PartialResults(UserWarning):
    """The output of some instances was left out, as requested. The message names them."""


class FailedInstances(UserWarning):
    """Some of the output comes from instances that have failed. The message names them."""


class MixedInputs(UserWarning):
    """The instances of a job have read different attempts of an input, which the message names."""


class JobDiffers(UserWarning):
    """A job lacks files of its project, or gets other packages than the user has."""


class NeverStarts(UserWarning):
    """No agent can ever run the submitted job. The message gives the reason."""


def warn_about(submission: Submission) -> None:
    """Warn the caller of the calling function if the job cannot start, or looks mistaken."""
    for note in submission.get("notes", ()):
        warnings.warn(f"{submission['name']}: {note}", stacklevel=3)
    if submission["warnings"]:
        reason = "; ".join(submission["warnings"])
        warnings.warn(f"{submission['name']}: {reason}", NeverStarts, stacklevel=3)


def validate_same_inputs(job: JobRow) -> str | None:
    """Return a warning if the instances have read different attempts of an input, or None."""
    inputs = job.get("mixed_inputs")
    if not inputs:
        return None
    # Short commands avoid this slow import.
    from trimast.model.jobs.results import describe_mixed_inputs

    name = job["name"]
    return f"{name}: {describe_mixed_inputs(name, inputs, is_service=job['is_service'])}"


def warn_about_inputs(job: JobRow, stacklevel: int = 2) -> None:
    """Warn with MixedInputs if that applies. `stacklevel` counts from the calling function."""
    if message := validate_same_inputs(job):
        warnings.warn(message, MixedInputs, stacklevel=stacklevel + 1)
