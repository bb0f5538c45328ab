"""`trimast jobs`: lists jobs."""

import time
from collections.abc import Sequence
from typing import Any, Final

import click

from trimast.cli.connection import Target, masters_options, open_jobs
from trimast.cli.output import Row, completed_option, format_empty_listing, json_option, print_rows
from trimast.jobs.api import JobApi
from trimast.model.units import format_duration
from trimast.net.errors import NotFound
from trimast.net.responses import JobRow

COUNTS: Final = ("count", "running", "unreachable", "waiting", "done", "failed", "cancelled")
STATES: Final = ("waiting", "running", "done", "failed", "cancelled")
COLUMNS: Final = ("name", "state", *COUNTS, "priority", "owner")
TABLE_COLUMNS: Final = (*COLUMNS, "age", "took", "reason")
JSON_COLUMNS: Final = (*COLUMNS, "submitted_at_ms", "ended_at_ms", "reason")
EXPLAINED_MAX: Final = 20
"""The maximum number of waiting jobs for which a reason is requested."""


@click.command()
@click.option("--name", metavar="PATTERN", help="Only jobs with this name, such as 'sweep*'.")
@click.option("--state", type=click.Choice(STATES, case_sensitive=False), help="Only such jobs.")
@click.option("-u", "--owner", "--user", metavar="USER", help="Only jobs of this user.")
@click.option("--label", multiple=True, metavar="KEY[=VALUE]", help="Only jobs with this label.")
@completed_option
@json_option
@masters_options
def jobs(target: Target, completed: bool, as_json: bool, **filters: Any) -> None:
    """List the jobs that are waiting or running."""
    with open_jobs(target) as client:
        found: list[JobRow] = list(client.api.list("/v1/jobs", completed=completed, **filters))
        if not as_json:
            waiting = [job for job in found if job["state"] == "waiting" and not job["reason"]]
            for job in waiting[:EXPLAINED_MAX]:
                job["reason"] = _find_reason(client, job["name"])
    now_ms = round(time.time() * 1000)
    rows = [_row(job, now_ms) for job in found]
    columns: Sequence[str] = JSON_COLUMNS
    if not as_json:
        unused = [name for name in ("unreachable", "cancelled") if not any(r[name] for r in rows)]
        columns = [name for name in TABLE_COLUMNS if name not in unused]
    if any(filters.values()):
        empty_message = "no jobs match"
        if not completed and not filters["state"]:
            empty_message += "; --completed adds finished ones"
    else:
        nothing = format_empty_listing("jobs", completed=completed)
        empty_message = f"{nothing}; submit one: trimast submit -- CMD"
    print_rows(rows, columns, as_json=as_json, empty_message=empty_message)


def _find_reason(client: JobApi, name: str) -> str:
    """Return the main reason, which is the second line. The first line is generic."""
    try:
        return next(iter(client.explain(name)[1:]), "").strip()
    except NotFound:  # It was removed after the listing.
        return ""


def _row(job: JobRow, now_ms: int) -> Row:
    start_ms = job["submitted_at_ms"]
    end_ms = job["ended_at_ms"]
    took = None if end_ms is None else format_duration(end_ms - start_ms)
    return {**job, "age": format_duration(now_ms - start_ms), "took": took}
