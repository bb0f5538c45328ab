"""`trimast usage`: past resource usage."""

from collections.abc import Iterator

import click

from trimast.cli.connection import Target, masters_options, open_api
from trimast.cli.output import json_option, print_rows
from trimast.model.units import duration_ms
from trimast.net.client.responses import UsageRow

USAGE_COLUMNS = ("name", "cpu_hours", "mem_gib_hours", "gpu_hours")


@click.command()
@click.option(
    "--since", default="7d", show_default=True, help="Period, such as 24h or 30d; at most 92d."
)
@click.option("--by", type=click.Choice(["role", "user", "job"]), default="role", show_default=True)
@masters_options
@json_option
def usage(since: str, by: str, target: Target, as_json: bool) -> None:
    """Print requested CPU, memory and GPU hours by role, user or job.

    A task counts with what it has requested, even if it uses less. Running tasks are included.
    The first day of the period is counted in full.
    """
    try:
        since_ms = duration_ms(since)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--since") from None
    with open_api(target) as api:
        found: Iterator[UsageRow] = api.list("/v1/usage", period_ms=since_ms, by=by)
        rows = sorted(found, key=lambda row: row["cpu_hours"], reverse=True)
    print_rows(
        rows, USAGE_COLUMNS, as_json=as_json, empty_message=f"nothing was used in the last {since}"
    )
    if rows and not as_json:
        click.echo("These hours count what tasks have requested, not measured use.", err=True)
