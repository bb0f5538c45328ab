"""`trimast frameworks`: lists frameworks."""

from pathlib import Path

import click

from protos.trimast.v1 import cluster_pb2
from trimast.cli.asking_leader import connect_to_leader_or_follower
from trimast.cli.connecting import Masters, masters_options, resolve_masters
from trimast.cli.failing import run_async
from trimast.cli.listing import Row, completed_option, format_empty_listing, json_option, print_rows
from trimast.cli.portions import portions

COLUMNS = ("id", "state", "name", "user", "tasks", "used", "failover_timeout_ms")


@click.command()
@masters_options
@completed_option
@json_option
def frameworks(
    master: str | None, folder: Path | None, timeout_s: float, completed: bool, as_json: bool
) -> None:
    """List frameworks."""
    masters = resolve_masters(master, folder, timeout_s)
    rows = run_async(lambda: framework_rows(masters, completed))
    print_rows(
        rows,
        COLUMNS,
        as_json=as_json,
        empty_message=format_empty_listing("frameworks", completed=completed),
    )


async def framework_rows(masters: Masters, completed: bool) -> list[Row]:
    request = cluster_pb2.ListFrameworksRequest(completed=completed, ask_leader=True)
    async with connect_to_leader_or_follower(masters) as leader:
        call = leader.ListFrameworks(request)
        return [
            {name: getattr(row, name) for name in COLUMNS}
            async for portion in portions(call, idle_timeout_s=masters.timeout_s)
            for row in portion.frameworks
        ]
