"""Prints listings as a table or as JSON, and messages on stderr."""

import json
import os
import sys
from collections.abc import Mapping, Sequence
from typing import Any, Final

import click

from trimast.model.strings import printable, printable_lines

Row = Mapping[str, Any]

_COLOURS: Final = {
    "active": "green",
    "leading": "green",
    "running": "green",
    "finished": "dim",
    "staging": "yellow",
    "starting": "yellow",
    "killing": "yellow",
    "disconnected": "yellow",
    "registering": "yellow",
    "stopping": "yellow",
    "stopped": "red",
    "unreachable": "red",
    "short_of_space": "red",
    "stalled": "red",
    "failed": "red",
    "killed": "red",
    "lost": "red",
    "gone": "red",
    "error": "red",
    "no leader": "red",
}

_FORCE_COLOUR_VARIABLES: Final = frozenset({"FORCE_COLOR", "TTY_COMPATIBLE"})
"""Environment variables that make `rich` write colours into a pipe."""

json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.")
completed_option = click.option("--completed", is_flag=True, help="Also list completed entries.")


def print_message(text: str) -> None:
    """Print a message on stderr, with all control characters except line breaks escaped."""
    click.echo(f"trimast: {printable_lines(text)}", err=True)


def print_rows(
    rows: Sequence[Row],
    columns: Sequence[str],
    *,
    as_json: bool,
    empty_message: str,
    optional_columns: Sequence[str] = (),
) -> None:
    """Print rows as a table or as JSON.

    Args:
        columns: Names of the values to show, in order.
        empty_message: What to print if there are no rows.
        optional_columns: Columns that the table omits if no row has a value in them.
    """
    if as_json:
        print(json.dumps([{name: row[name] for name in columns} for row in rows], indent=2))
        return
    if not rows:
        click.echo(empty_message, err=True)
        return
    shown = [
        name for name in columns if name not in optional_columns or any(row[name] for row in rows)
    ]
    _print_table(rows, shown)


def format_empty_listing(what: str, *, completed: bool) -> str:
    """Return the message for an empty listing that supports --completed."""
    if completed:
        return f"no {what}"
    return f"no current {what} (--completed lists earlier ones)"


def _print_table(rows: Sequence[Row], columns: Sequence[str]) -> None:
    are_numbers = [all(isinstance(row[name], int) for row in rows) for name in columns]
    lines = [[name.replace("_", " ") for name in columns]]
    lines += [[_format_cell(row[name]) for name in columns] for row in rows]
    if sys.stdout.isatty() or not _FORCE_COLOUR_VARIABLES.isdisjoint(os.environ):
        _print_coloured(lines, columns, are_numbers)
        return
    # In a pipe, lines are not wrapped or truncated.
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    for line in lines:
        cells = zip(line, widths, are_numbers, strict=True)
        print("  ".join(_pad(text, width, is_number=is_number) for text, width, is_number in cells))


def _pad(text: str, width: int, *, is_number: bool) -> str:
    if is_number:
        return text.rjust(width)
    return text.ljust(width)


def _print_coloured(
    lines: Sequence[Sequence[str]], columns: Sequence[str], are_numbers: Sequence[bool]
) -> None:
    """Print a coloured table that fits the terminal."""
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    table = Table(box=None, pad_edge=False, header_style="bold")
    header, *rows = lines
    for title, name, is_number in zip(header, columns, are_numbers, strict=True):
        is_key = name in {"id", "state"}
        table.add_column(title, justify="right" if is_number else "left", no_wrap=is_key)
    for row in rows:
        cells = zip(row, columns, strict=True)
        table.add_row(*(Text(text, _choose_colour(text, name)) for text, name in cells))
    Console().print(table)


def _choose_colour(text: str, column: str) -> str:
    if column != "state":
        return ""
    return _COLOURS.get(text, "")


def _format_cell(value: object) -> str:
    if value is None:
        return "-"
    if isinstance(value, bool):
        return "yes" if value else "no"
    return printable(str(value))
