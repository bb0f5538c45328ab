"""Functions for many jobs at once, each of which needs a single request."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from trimast.jobs.api import JobApi, has_finished
from trimast.jobs.connections import as_addresses, connect
from trimast.jobs.errors import warn_about_caveats
from trimast.jobs.job import Job
from trimast.net.client.responses import JobRow


def states(jobs: Iterable[Job | str]) -> dict[str, str]:
    """Return the state of each job by its name: waiting, running, done, failed or cancelled.

    Raises:
        NotFound: One of the jobs is unknown.
    """
    client, names, found = _resolve(jobs)
    rows = _check_rows(found, client.states(names))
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
    return [Job(row["name"], addresses, row["index"]) for row in rows]


def _wait(client: JobApi, jobs: Sequence[Job], until: str, timeout_s: float | None) -> list[JobRow]:
    names = [job.name for job in jobs]
    if any(job.index is not None for job in jobs):  # Do not wait for other jobs of these names.
        _check_rows(jobs, client.states(names))
    return _check_rows(jobs, client.wait(names, until, timeout_s))


def _check_rows(jobs: Sequence[Job], rows: list[JobRow]) -> list[JobRow]:
    for job, row in zip(jobs, rows, strict=True):
        job.check_row(row)
    return rows


def _resolve(jobs: Iterable[Job | str]) -> tuple[JobApi, list[str], list[Job]]:
    """Return the client, names and handles of jobs. A name refers to the others' cluster."""
    given = [jobs] if isinstance(jobs, Job | str) else list(jobs)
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
