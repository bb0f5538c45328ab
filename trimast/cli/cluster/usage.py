"""`trimast usage`: past resource usage."""

import sys
from datetime import datetime
from typing import Any, Final

import click

from trimast.cli.connection import Target, masters_options, open_api
from trimast.cli.errors import InvalidUsage
from trimast.cli.output import Row, json_option, print_rows
from trimast.model.strings import printable
from trimast.model.units import duration_ms
from trimast.net.client.responses import UsageRow
from trimast.output.spreadsheet import write_csv

HOURS: Final = ("cpu_hours", "mem_gib_hours", "gpu_hours")
_GROUPINGS: Final = click.Choice(["role", "user", "job", "day", "month"])
_DATE: Final = click.DateTime(["%Y-%m-%d"])


def _parse_groupings(ctx: click.Context, option: click.Parameter, text: str) -> tuple[str, ...]:
    return tuple(_GROUPINGS.convert(word.strip(), option, ctx) for word in text.split(","))


@click.command()
@click.option("--since", help="Period until now, such as 24h or 30d; at most 92d.  [default: 7d]")
@click.option("--from", "first", type=_DATE, metavar="YYYY-MM-DD", help="The first day, in UTC.")
@click.option("--to", "last", type=_DATE, metavar="YYYY-MM-DD", help="The last day, if not today.")
@click.option(
    "--by",
    default="role",
    show_default=True,
    callback=_parse_groupings,
    help="One or more of role, user, job, day and month, as in role,user.",
)
@click.option("--csv", "as_csv", is_flag=True, help="Print CSV.")
@masters_options
@json_option
def usage(
    *,
    since: str | None,
    first: datetime | None,
    last: datetime | None,
    by: tuple[str, ...],
    as_csv: bool,
    target: Target,
    as_json: bool,
) -> None:
    """Print requested CPU, memory and GPU hours by role, user, job or date.

    A task counts with what it has requested, even if it uses less. Running tasks are included, and
    each role includes its sub-roles. Days count in full. After 92 days, only the sums of whole
    months by role and user remain, for five years.
    """
    if as_csv and as_json:
        raise InvalidUsage("--csv and --json exclude each other; pass only one of them")
    query = _period_to_query(since, first, last)
    with open_api(target) as api:
        found: list[UsageRow] = list(api.list("/v1/usage", by=by, **query))
    if by in (("user",), ("job",)):
        found.sort(key=lambda row: row["cpu_hours"], reverse=True)
    rows: list[Row] = list(found)
    columns: tuple[str, ...] = ("name", *HOURS)
    if len(by) > 1:
        rows = [{**row, **dict(zip(by, row["group"], strict=True))} for row in found]
        columns = (*by, *HOURS)
    if as_csv:
        cells = ([printable(str(row[name])) for name in columns] for row in rows)
        write_csv(sys.stdout, [columns, *cells])
        return
    print_rows(rows, columns, as_json=as_json, empty_message="nothing was used in this period")
    if rows and not as_json:
        note = "These hours count what tasks have requested, not measured use. Days are in UTC."
        click.echo(note, err=True)


def _period_to_query(
    since: str | None, first: datetime | None, last: datetime | None
) -> dict[str, Any]:
    if first is not None:
        if since is not None:
            raise InvalidUsage("--since and --from exclude each other; pass only one of them")
        return {"first_date": str(first.date()), "last_date": last and str(last.date())}
    if last is not None:
        raise InvalidUsage("--to needs --from, the first day of the period")
    try:
        return {"period_ms": duration_ms(since or "7d")}
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--since") from None
