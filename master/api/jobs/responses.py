"""The responses to changes of jobs, which a repeated request gets again."""

from msgspec import Struct

from trimast.master.api.errors import ApiError
from trimast.master.api.jobs.names import show_name
from trimast.master.api.router import Call
from trimast.master.registry.request_outcomes import JobRevision, RequestOutcome
from trimast.master.views.jobs.explanations import warnings_about
from trimast.master.views.jobs.failure_groups import item_of
from trimast.net.errors import ErrorCode, ErrorReason


class Submission(Struct, frozen=True):
    """An accepted job.

    Attributes:
        name: The name of the job.
        index: The job's `index`, which tells it from a later job of the same name.
        version: The version that the job has after this submission.
        modify_index: The job's `modify_index` after this submission.
        is_changed: False if an identical job was already waiting or running.
        warnings: Why no agent can ever run the job. It is empty if one can.
        notes: Warnings about fields that probably do not have the intended effect.
        key: The job's `key`, which stays when a later job takes its name.
    """

    name: str
    index: int
    version: int
    modify_index: int
    is_changed: bool
    warnings: list[str]
    notes: tuple[str, ...] = ()
    key: str = ""


class JobRefusal(Struct, frozen=True):
    """Why a job of a batch was not accepted, as in an error response.

    Attributes:
        error: The problem and its remedy, for people.
        code: The kind of error, for programs.
        reason: A more specific cause, or null.
    """

    error: str
    code: ErrorCode
    reason: ErrorReason | None


class BatchOutcome(Struct, frozen=True):
    """The outcome of one job of a batch.

    Attributes:
        submission: The accepted job, or null.
        refusal: Why the job was not accepted, or null.
    """

    submission: Submission | None
    refusal: JobRefusal | None


class BatchOutcomes(Struct, frozen=True):
    """The response to a batch.

    Attributes:
        outcomes: One item for each job, in the same order.
    """

    outcomes: list[BatchOutcome]


class JobActionResult(Struct, frozen=True):
    """The result of an action.

    Attributes:
        name: The name of the job, also if the request said `last`.
        is_changed: False if there was nothing to do, as when a finished job is cancelled.
        item: The array index or item of the instance that the action applied to, or "".
    """

    name: str
    is_changed: bool
    item: str = ""


def describe_submission(
    call: Call, job: JobRevision, *, is_changed: bool, notes: tuple[str, ...] = ()
) -> Submission:
    return Submission(
        name=show_name(call.registry, job.name),
        index=job.index,
        version=job.version,
        modify_index=job.modify_index,
        is_changed=is_changed,
        warnings=warnings_about(call.leader.state, job.name),
        notes=notes,
        key=job.name,
    )


def describe_outcome(result: Submission | ApiError) -> BatchOutcome:
    if isinstance(result, Submission):
        return BatchOutcome(result, None)
    # The message may quote input that JSON cannot encode.
    message = str(result).encode(errors="backslashreplace").decode()
    code = result.code or ErrorCode.for_status(result.status)
    return BatchOutcome(None, JobRefusal(message, code, result.reason))


async def replay_submission(_routes: object, call: Call, outcome: RequestOutcome) -> Submission:
    assert outcome.job is not None
    return describe_submission(call, outcome.job, is_changed=outcome.refusal is None)


async def replay_action(_routes: object, call: Call, outcome: RequestOutcome) -> JobActionResult:
    path = call.request.match_info
    if outcome.job is None:
        return JobActionResult(path["name"], is_changed=False)
    job = call.registry.jobs.find(outcome.job.name)
    item = ""
    if "number" in path and job is not None and job.index == outcome.job.index:
        item = item_of(job, int(path["number"]))
    name = show_name(call.registry, outcome.job.name)
    return JobActionResult(name, is_changed=outcome.refusal is None, item=item)
