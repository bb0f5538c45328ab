"""`trimast tasks`: lists tasks."""

from collections.abc import Sequence
from typing import Any

import click

from trimast.cli.connection import Target, masters_options, open_api
from trimast.cli.output import Row, completed_option, format_empty_listing, json_option, print_rows
from trimast.net.client.responses import TaskRow

COLUMNS = (
    "id",
    "state",
    "name",
    "framework_id",
    "agent_id",
    "resources",
    "exit_code",
    "message",
    "launched_at_ms",
    "unacknowledged",
    "fence",
    "paused",
    "gpus",
    "item",
)
TABLE_COLUMNS = (*COLUMNS[:3], "item", *COLUMNS[3:6], "gpus", *COLUMNS[6:8])


@click.command()
@masters_options
@click.option(
    "--framework", "framework_id", default="", metavar="ID", help="Only tasks of this framework."
)
@click.option("--agent", "agent_id", metavar="ID", help="Only tasks on this agent.")
@click.option("--name", metavar="TEXT", help="Only tasks whose id or name contains this.")
@click.option("--state", help="Only tasks in this state, such as running or failed.")
@click.option("--owner", metavar="USER", help="Only tasks of this user.")
@click.option("--label", multiple=True, metavar="KEY[=VALUE]", help="Only tasks with this label.")
@completed_option
@json_option
def tasks(target: Target, completed: bool, as_json: bool, **filters: Any) -> None:
    """List tasks. A terminal --state implies --completed."""
    with open_api(target) as api:
        found: list[TaskRow] = list(api.list("/v1/tasks", completed=completed, **filters))
    rows: Sequence[Row] = found
    columns = COLUMNS if as_json else TABLE_COLUMNS
    if not as_json:
        rows = [_format_row(row) for row in found]
    empty_message = (
        f"{format_empty_listing('tasks', completed=completed)}; run one: trimast run -- echo hi"
    )
    if any(filters.values()):
        empty_message = format_empty_listing(
            "tasks match", completed=completed or bool(filters["state"])
        )
    print_rows(
        rows,
        columns,
        as_json=as_json,
        empty_message=empty_message,
        optional_columns=("item", "gpus"),
    )


def _format_row(row: TaskRow) -> Row:
    if row["paused"]:
        return {**row, "state": f"{row['state']} (paused)"}
    return row
