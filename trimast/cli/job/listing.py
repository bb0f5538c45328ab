"""`trimast jobs`: lists jobs."""

import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from trimast.cli.connection import Masters, masters_options, resolve_masters
from trimast.cli.errors import cli_errors
from trimast.cli.job.http_client import HttpJobClient
from trimast.cli.output import (
    Row,
    completed_option,
    format_duration,
    format_empty_listing,
    json_option,
    print_rows,
)

COUNTS: Final = ("count", "running", "unreachable", "waiting", "done", "failed")
COLUMNS: Final = ("name", "state", *COUNTS, "priority", "owner")
TABLE_COLUMNS: Final = (*COLUMNS, "age", "took", "reason")
JSON_COLUMNS: Final = (*COLUMNS, "submitted_at_ms", "ended_at_ms", "reason")
EXPLAINED_MAX: Final = 20
"""The maximum number of waiting jobs for which a reason is requested."""


@click.command()
@masters_options
@completed_option
@json_option
def jobs(
    master: str | None, directory: Path | None, timeout_s: float, completed: bool, as_json: bool
) -> None:
    """List jobs."""
    masters = resolve_masters(master, directory, timeout_s)
    rows = job_rows(masters, completed=completed, explains=not as_json)
    columns: Sequence[str] = JSON_COLUMNS if as_json else TABLE_COLUMNS
    if not as_json and not any(row["unreachable"] for row in rows):
        columns = [name for name in columns if name != "unreachable"]
    empty_message = (
        f"{format_empty_listing('jobs', completed=completed)}; submit one: trimast submit -- CMD"
    )
    print_rows(rows, columns, as_json=as_json, empty_message=empty_message)


def job_rows(masters: Masters, *, completed: bool, explains: bool) -> list[Row]:
    """Return a row for each job. With `explains`, include why jobs are waiting."""
    with cli_errors(), HttpJobClient(masters) as client:
        found = client.list_jobs(completed=completed)
        waiting = [job["name"] for job in found if job["state"] == "waiting" and not job["reason"]]
        to_explain = waiting[:EXPLAINED_MAX] if explains else []
        reasons = {name: _reason(client, name) for name in to_explain}
    now_ms = round(time.time() * 1000)
    return [
        {**_row(job, now_ms), "reason": job["reason"] or reasons.get(job["name"], "")}
        for job in found
    ]


def _reason(client: HttpJobClient, name: str) -> str:
    """Return the main reason, which is the second line. The first line is generic."""
    return next(iter(client.explain(name)[1:]), "").strip()


def _row(job: Row, now_ms: int) -> Row:
    start_ms, end_ms = job["submitted_at_ms"], job["ended_at_ms"]
    took = None if end_ms is None else format_duration(end_ms - start_ms)
    return {**job, "age": format_duration(now_ms - start_ms), "took": took}
