"""`trimast job results`: prints the parameters and the values of all instances as one table."""

import json
import sys
from typing import Final

import click

from trimast.cli.completion import complete_job
from trimast.cli.connection import Target, masters_options, open_jobs
from trimast.cli.errors import InvalidUsage
from trimast.cli.job.commands import parse_instance
from trimast.cli.job.logs import partial_option, print_caveats, report_gaps
from trimast.cli.output import json_option
from trimast.jobs.locations import locate
from trimast.jobs.outputs import confirm_job
from trimast.jobs.table import read_table
from trimast.model.strings import printable
from trimast.output.result_table import ResultTable, to_strict_json
from trimast.output.spreadsheet import write_csv

CELL_CHARS_MAX: Final = 60


@click.command()
@click.argument("name", shell_complete=complete_job)
@click.option("--csv", "as_csv", is_flag=True, help="Print CSV.")
@json_option
@click.option("--wait", "waits", is_flag=True, help="First wait until the job has finished.")
@partial_option
@masters_options
def results(
    *, name: str, as_csv: bool, as_json: bool, waits: bool, is_partial: bool, target: Target
) -> None:
    """Print each instance's parameters, state, duration, version, and result.json.

    Each instance writes an object such as {"loss": 0.25} to result.json in its working directory.
    NAME.3 selects one instance. Only --csv and --json have all digits, and all of a long value.
    """
    if as_csv and as_json:
        raise InvalidUsage("--csv and --json cannot be combined; choose one")
    with open_jobs(target, waits=True) as client:
        name, number = parse_instance(name)
        found = locate(client, name, number)
        if waits and not found.job["is_service"]:
            client.wait([found.job["name"]])
            found = locate(client, found.job["name"], number)
        table, gaps = read_table(client, found)
        if not as_json and table.parameters:
            table.spell_parameters(client.items(found.job["name"]))
        confirm_job(client, found)
        gaps.merge(found.undecided)
        print_caveats(found)
        # The caveats have named the failed instances, and their rows show why they lack values.
        if not gaps.by_number.keys() <= set(found.numbers_in("failed")):
            report_gaps(found, gaps, is_partial=is_partial)
    if as_json:
        lines = (f"  {json.dumps(to_strict_json(row))}" for row in table.list_full_rows())
        print("[", ",\n".join(lines), "]", sep="\n")
    elif as_csv:
        _print_csv(table)
    else:
        _print_aligned(table)
    if gaps and not is_partial:
        sys.exit(1)


def _print_csv(table: ResultTable) -> None:
    is_terminal = sys.stdout.isatty()
    for values in (table.columns, *(row.values() for row in table.list_full_rows())):
        cells = [_format_exactly(value) for value in values]
        if is_terminal:
            cells = [printable(cell) for cell in cells]
        write_csv(sys.stdout, [cells])


def _print_aligned(table: ResultTable) -> None:
    """Print the table. Unlike `print_rows`, this neither renames columns nor squeezes them."""
    columns: list[list[str]] = []
    for name in table.columns:
        values = [row.get(name) for row in table.rows]
        is_shortened = name in table.values
        cells = [printable(name), *(_format_briefly(v, is_shortened=is_shortened) for v in values)]
        width = max(map(len, cells))
        has_text = any(isinstance(value, str | list) for value in values)
        align = str.ljust if has_text else str.rjust
        columns.append([align(cell, width) for cell in cells])
    print("\n".join("  ".join(line).rstrip() for line in zip(*columns, strict=True)))


def _format_exactly(value: object) -> str:
    if value is None:
        return ""
    if isinstance(value, list | bool):
        return json.dumps(value)
    return str(value)


def _format_briefly(value: object, *, is_shortened: bool) -> str:
    if value is None:
        return "-"
    if isinstance(value, float) and is_shortened:
        return f"{value:.6g}"
    text = printable(_format_exactly(value))
    if len(text) > CELL_CHARS_MAX and is_shortened:
        return f"{text[:CELL_CHARS_MAX]}..."
    return text
