"""Functions for many jobs at once, which need far fewer requests than a loop."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from trimast.jobs.api import JobApi, has_finished, pin_name
from trimast.jobs.batches import Outcome, submit_in_batches
from trimast.jobs.connections import as_addresses, connect
from trimast.jobs.errors import warn_about, warn_about_caveats
from trimast.jobs.job import Job
from trimast.jobs.keywords import description
from trimast.jobs.watched_files import WatchedFiles
from trimast.net.client.responses import JobRow
from trimast.net.errors import ClusterError


class SubmissionFailed(ClusterError):
    """`submit_all` has not submitted all of its jobs. The accepted ones continue.

    Attributes:
        outcomes: For each job, its handle or the error that `submit` would have raised.
    """

    def __init__(self, message: str, outcomes: Sequence[Job | Exception] = ()) -> None:
        super().__init__(message)
        self.outcomes = list(outcomes)


def submit_all(
    jobs: Iterable[Mapping[str, Any]], *, masters: str | Sequence[str] = ""
) -> list[Job]:
    """Submit many jobs in this order, and return their handles. Common files are sent once.

    Args:
        jobs: For each job, the `command`, the `name` and the fields that `submit` takes. A job may
            name an earlier one in `after`.

    Raises:
        ValueError: A job has no valid `command` or `items`, or a generator has rewritten a file
            of an earlier job. Files are read after the last job. No job was submitted.
        SubmissionFailed: Some jobs were not accepted. It has the outcome of each job.
        KeyboardInterrupt: Like any other exception that interrupts the submission, it gets a note
            that names the accepted jobs, and the attribute `outcomes` for the jobs that were sent.

    Example::

        jobs = submit_all([{"command": ["./fit", name], "memory": size} for name, size in inputs])
        wait_all(jobs)
    """
    described = []
    watched_files = WatchedFiles()
    for position, fields in enumerate(jobs):
        given: dict[str, Any] = {"command": None, **fields}
        try:
            described.append(description(**given))
        except ValueError as error:
            raise ValueError(f"jobs[{position}]: {error}") from None
        if not isinstance(jobs, Sequence):
            watched_files.add(position, described[-1])
    watched_files.check_unchanged()
    addresses = as_addresses(masters)
    responses: list[Outcome] = []
    try:
        # `extend` keeps what it has received if the iterator raises.
        responses.extend(submit_in_batches(connect(masters), described))
        for response in responses:
            if not isinstance(response, Exception):
                warn_about(response)  # A warning may be raised as an error.
    except BaseException as interruption:
        _attach_outcomes(interruption, _to_handles(responses, addresses), len(described))
        raise
    outcomes = _to_handles(responses, addresses)
    errors = [f"jobs[{at}]: {job}" for at, job in enumerate(outcomes) if isinstance(job, Exception)]
    if errors:
        message = (
            f"{len(errors)} of {len(outcomes)} jobs were not accepted; the first is {errors[0]}"
        )
        raise SubmissionFailed(message, outcomes)
    return [job for job in outcomes if isinstance(job, Job)]


def _to_handles(responses: list[Outcome], addresses: tuple[str, ...]) -> list[Job | Exception]:
    return [
        response
        if isinstance(response, Exception)
        else Job(response["name"], addresses, response["index"], pinned_name=pin_name(response))
        for response in responses
    ]


def _attach_outcomes(error: BaseException, outcomes: list[Job | Exception], total: int) -> None:
    vars(error)["outcomes"] = outcomes
    if names := [job.name for job in outcomes if isinstance(job, Job)]:
        error.add_note(
            f"{len(names)} of {total} jobs were submitted, and continue; `outcomes` of this"
            f" exception has their handles: {' '.join(names)}"
        )


def states(jobs: Iterable[Job | str]) -> dict[str, str]:
    """Return the state of each job by its name: waiting, running, done, failed or cancelled.

    Raises:
        NotFound: One of the jobs is unknown.
    """
    if not (jobs := _as_list(jobs)):
        return {}
    client, names, found = _resolve(jobs)
    rows = _check_rows(found, client.states([job.reference for job in found]))
    return {name: row["state"] for name, row in zip(names, rows, strict=True)}


def wait_any(jobs: Iterable[Job | str], timeout: float | None = None) -> Job:
    """Block until one of the jobs has finished, successfully or not, and return it.

    If several have finished, this is the one that finished first.

    Raises:
        TimeoutError: None has finished after `timeout` seconds.
    """
    client, names, found = _resolve(jobs)
    if not names:
        raise ValueError("jobs: is empty, so none can finish")
    rows = _wait(client, found, "any", timeout)
    _, first = min((row["ended_at_ms"], at) for at, row in enumerate(rows) if has_finished(row))
    warn_about_caveats(rows[first])
    return found[first]


def wait_all(jobs: Iterable[Job | str], timeout: float | None = None) -> None:
    """Block until all jobs have finished.

    Raises:
        JobFailed: All have finished, but not all successfully. It describes the first of those.
        TimeoutError: Some have not finished after `timeout` seconds.
    """
    if not (jobs := _as_list(jobs)):  # Without a job, the cluster is not known.
        return
    client, _, found = _resolve(jobs)
    for job, row in zip(found, _wait(client, found, "all", timeout), strict=True):
        if row["state"] != "done":
            job.wait()
        warn_about_caveats(row)


def list_jobs(
    *,
    name: str = "",
    labels: Mapping[str, str] | None = None,
    state: str | None = None,
    owner: str = "",
    completed: bool = False,
    masters: str | Sequence[str] = "",
) -> list[Job]:
    """Return the jobs that pass all filters, oldest first.

    Args:
        name: A name, in which `*` stands for any text.
        completed: Include finished jobs. The `state` of a finished job implies this.
    """
    label = [f"{key}={value}" for key, value in (labels or {}).items()]
    query = {"name": name, "label": label, "state": state, "owner": owner, "completed": completed}
    addresses = as_addresses(masters)
    rows: Iterator[JobRow] = connect(masters).api.list("/v1/jobs", **query)
    return [Job(row["name"], addresses, row["index"], pinned_name=pin_name(row)) for row in rows]


def _wait(client: JobApi, jobs: Sequence[Job], until: str, timeout_s: float | None) -> list[JobRow]:
    names = [job.reference for job in jobs]
    if any(job.index is not None for job in jobs):  # Do not wait for other jobs of these names.
        _check_rows(jobs, client.states(names))
    return _check_rows(jobs, client.wait(names, until, timeout_s))


def _check_rows(jobs: Sequence[Job], rows: list[JobRow]) -> list[JobRow]:
    for job, row in zip(jobs, rows, strict=True):
        job.check_row(row)
    return rows


def _as_list(jobs: Iterable[Job | str]) -> list[Job | str]:
    return [jobs] if isinstance(jobs, Job | str) else list(jobs)


def _resolve(jobs: Iterable[Job | str]) -> tuple[JobApi, list[str], list[Job]]:
    """Return the client, names and handles of jobs. A name refers to the others' cluster."""
    given = _as_list(jobs)
    clusters = {job.masters for job in given if isinstance(job, Job)}
    if len(clusters) > 1:
        raise ValueError("jobs: must all have the same `masters`")
    masters = next(iter(clusters), ())
    found: list[Job] = []
    for job_or_name in given:
        if isinstance(job_or_name, Job):
            found.append(job_or_name)
        else:
            found.append(Job(job_or_name, masters))
    return connect(masters), [job.name for job in found], found
