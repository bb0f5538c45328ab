"""`trimast usage`: shows resource usage by role, user or job."""

from pathlib import Path

import click

from protos.trimast.v1 import cluster_pb2
from trimast.cli.asking_leader import connect_to_leader_or_follower
from trimast.cli.connecting import Masters, masters_options, resolve_masters
from trimast.cli.failing import run_async
from trimast.cli.listing import Row, json_option, print_rows
from trimast.cli.portions import portions
from trimast.model.durations import duration_ms

COLUMNS = ("name", "cpu_hours", "mem_gib_hours", "gpu_hours")


@click.command()
@click.option(
    "--since", default="7d", show_default=True, help="Period, such as 24h or 30d; at most 92d."
)
@click.option("--by", type=click.Choice(["role", "user", "job"]), default="role", show_default=True)
@masters_options
@json_option
def usage(
    since: str, by: str, master: str | None, folder: Path | None, timeout_s: float, as_json: bool
) -> None:
    """Print CPU, memory and GPU hours by role, user or job.

    Running tasks are included. The first day of the period is counted in full.
    """
    try:
        since_ms = duration_ms(since)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--since") from None
    masters = resolve_masters(master, folder, timeout_s)
    rows = run_async(lambda: usage_rows(masters, since_ms, by))
    print_rows(
        rows, COLUMNS, as_json=as_json, empty_message=f"nothing was used in the last {since}"
    )


async def usage_rows(masters: Masters, since_ms: int, by: str) -> list[Row]:
    request = cluster_pb2.ListUsageRequest(since_ms=since_ms, by=by)
    async with connect_to_leader_or_follower(masters) as leader:
        call = leader.ListUsage(request)
        return [
            {name: getattr(row, name) for name in COLUMNS}
            async for portion in portions(call, idle_timeout_s=masters.timeout_s)
            for row in portion.usage
        ]
