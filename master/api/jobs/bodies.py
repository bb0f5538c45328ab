"""The bodies of the requests to the routes for jobs, and of the responses to their queries."""

from typing import Annotated, Literal

import msgspec
from msgspec import Struct

from trimast.master.api.pages import ITEMS_MAX
from trimast.master.api.router import Body
from trimast.master.views.jobs.attempts import OutputLocation
from trimast.master.views.jobs.rows import JobRow
from trimast.model.jobs.names import BATCH_JOBS_MAX, NAME_CHARS_MAX
from trimast.model.jobs.validation import SERVICE_COUNT_MAX

Name = Annotated[str, msgspec.Meta(max_length=2 * NAME_CHARS_MAX)]


class JobBatch(Body, frozen=True):
    """Several jobs to submit.

    Attributes:
        jobs: Each is a body of `POST /v1/jobs`.
    """

    jobs: Annotated[list[msgspec.Raw], msgspec.Meta(max_length=BATCH_JOBS_MAX)]


class JobActionRequest(Body, frozen=True):
    """The details of an action.

    Attributes:
        reason: Why the job is held or cancelled. It is shown with the job.
    """

    reason: Annotated[str, msgspec.Meta(max_length=1_000)] = ""


class ScaleRequest(Body, frozen=True):
    """The new size of a service.

    Attributes:
        count: The number of instances. With 0, the service keeps its name and definition.
    """

    count: Annotated[int, msgspec.Meta(ge=0, le=SERVICE_COUNT_MAX)]


class OutputLocations(Struct, frozen=True):
    """Where the output of a range of instances is.

    Attributes:
        job: The job, as in the list of jobs.
        locations: Groups that together contain each instance of the range once.
        next: The `start` of the next range, or null if no later instance has ever started.
        end: The number after the last instance of the range.
        refusal: Why the caller may not read the output, or "".
    """

    job: JobRow
    locations: list[OutputLocation]
    next: int | None
    end: int
    refusal: str


class JobStatesRequest(Body, frozen=True):
    """The jobs to look up.

    Attributes:
        names: The names of the jobs.
        until: With `wait_ms`, whether to wait until any or until all of them have finished.
    """

    names: Annotated[list[Name], msgspec.Meta(max_length=ITEMS_MAX)]
    until: Literal["any", "all"] = "all"


class JobStates(Struct, frozen=True):
    """The states of several jobs.

    Attributes:
        jobs: One item for each name, in the same order. It is null if there is no such job.
    """

    jobs: list[JobRow | None]
