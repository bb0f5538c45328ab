"""Prints listings as a table or as JSON, and messages on stderr."""

import json
import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from operator import itemgetter
from types import NoneType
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

_MANY_ROWS: Final = 1_000
"""From this length on, `rich` and the indentation of `json` are too slow."""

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
    wraps: bool = True,
) -> None:
    """Print rows as a table or as JSON.

    Args:
        columns: Names of the values to show, in order.
        empty_message: What to print if there are no rows.
        optional_columns: Columns that the table omits if no row has a value in them.
        wraps: Whether a terminal continues the last column in further lines, or truncates it.
    """
    if as_json:
        print(_format_json(rows, columns))
        return
    if not rows:
        click.echo(empty_message, err=True)
        return
    shown = [
        name for name in columns if name not in optional_columns or any(row[name] for row in rows)
    ]
    _print_table(rows, shown, wraps=wraps)


def format_empty_listing(what: str, *, completed: bool) -> str:
    """Return the message for an empty listing that supports --completed."""
    if completed:
        return f"no {what}"
    return f"no current {what} (--completed lists earlier ones)"


def _format_json(rows: Sequence[Row], columns: Sequence[str]) -> str:
    if len(rows) >= _MANY_ROWS:
        import msgspec

        item = msgspec.defstruct("Item", columns, gc=False)
        values = [map(itemgetter(name), rows) for name in columns]
        with suppress(UnicodeError):  # Only `json` escapes the characters outside ASCII.
            encoded = msgspec.json.encode(list(map(item, *values)))
            return msgspec.json.format(encoded, indent=2).decode("ascii")
    return json.dumps([{name: row[name] for name in columns} for row in rows], indent=2)


def _print_table(rows: Sequence[Row], columns: Sequence[str], *, wraps: bool) -> None:
    is_coloured = sys.stdout.isatty() or not _FORCE_COLOUR_VARIABLES.isdisjoint(os.environ)
    are_numbers: list[bool] = []
    texts: list[list[str]] = []
    for name in columns:
        values = list(map(itemgetter(name), rows))
        kinds = set(map(type, values))
        are_numbers.append(all(issubclass(kind, int) for kind in kinds))
        texts.append([name.replace("_", " "), *_format_column(values, kinds)])
    lines = zip(*texts, strict=True)
    if is_coloured and len(rows) < _MANY_ROWS:
        _print_coloured(list(lines), columns, are_numbers, wraps=wraps)
        return
    # In a pipe, lines are not wrapped or truncated.
    layout = "  ".join(map(_build_placeholder, texts, are_numbers))
    while batch := list(islice(lines, _MANY_ROWS)):
        print("\n".join(layout % line for line in batch))


def _format_column(values: Sequence[object], kinds: set[type]) -> Iterator[str]:
    """Format the values of these types. A long column usually has few distinct values."""
    if kinds <= {int, str, NoneType}:  # Others may be unhashable, or equal like 1 and True.
        texts = {value: _format_cell(value) for value in set(values)}
        return map(texts.__getitem__, values)
    return map(_format_cell, values)


def _build_placeholder(texts: Sequence[str], is_number: bool) -> str:
    """Return the `%` format that aligns the cells of a column."""
    width = max(map(len, texts))
    return f"%{width}s" if is_number else f"%-{width}s"


def _print_coloured(
    lines: Sequence[Sequence[str]],
    columns: Sequence[str],
    are_numbers: Sequence[bool],
    *,
    wraps: bool,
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
    if not wraps:
        # The last column gets the width that the others leave.
        table.expand = True
        table.columns[-1].ratio = 1
        table.columns[-1].no_wrap = True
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
