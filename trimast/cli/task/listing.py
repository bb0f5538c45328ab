"""`trimast tasks`: lists tasks."""

from pathlib import Path

import click

from protos.trimast.v1 import cluster_pb2
from trimast.cli.connection import Masters, masters_options, resolve_masters
from trimast.cli.errors import run_async
from trimast.cli.leader import connect_to_leader_or_follower
from trimast.cli.output import Row, completed_option, format_empty_listing, json_option, print_rows
from trimast.net.grpc_channel import batches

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
)
TABLE_COLUMNS = (*COLUMNS[:6], "gpus", *COLUMNS[6:8])


@click.command()
@masters_options
@click.option(
    "--framework", "framework_id", default="", metavar="ID", help="Only tasks of this framework."
)
@completed_option
@json_option
def tasks(
    master: str | None,
    directory: Path | None,
    timeout_s: float,
    framework_id: str,
    completed: bool,
    as_json: bool,
) -> None:
    """List tasks."""
    masters = resolve_masters(master, directory, timeout_s)
    rows = run_async(lambda: task_rows(masters, framework_id, completed))
    columns = COLUMNS if as_json else TABLE_COLUMNS
    if not as_json:
        rows = [_format_row(row) for row in rows]
    empty_message = (
        f"{format_empty_listing('tasks', completed=completed)}; run one: trimast run -- echo hi"
    )
    print_rows(
        rows, columns, as_json=as_json, empty_message=empty_message, optional_columns=("gpus",)
    )


async def task_rows(
    masters: Masters, framework_id: str, completed: bool, task_id: str = ""
) -> list[Row]:
    """Return a row for each task launch, or only for those of `task_id` if it is given."""
    request = cluster_pb2.ListTasksRequest(
        framework_id=framework_id, completed=completed, ask_leader=True, task_id=task_id
    )
    async with connect_to_leader_or_follower(masters) as leader:
        call = leader.ListTasks(request)
        return [
            _row(row)
            async for batch in batches(call, idle_timeout_s=masters.timeout_s)
            for row in batch.tasks
            if task_id in ("", row.id)
        ]


def _row(task: cluster_pb2.TaskRow) -> Row:
    row = {name: getattr(task, name) for name in COLUMNS}
    return {**row, "exit_code": task.exit_code if task.HasField("exit_code") else None}


def _format_row(row: Row) -> Row:
    return {**row, "state": f"{row['state']} (paused)"} if row["paused"] else row
