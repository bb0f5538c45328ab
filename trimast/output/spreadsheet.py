"""Writes CSV in which a spreadsheet finds no formula."""

import csv
import re
from collections.abc import Iterable
from typing import Final, TextIO

_NUMBER: Final = re.compile(r"[-+]([0-9]++\.?[0-9]*+|\.[0-9]++)([eE][-+]?[0-9]++)?|-inf")


def write_csv(file: TextIO, rows: Iterable[Iterable[str]]) -> None:
    """Write rows, with an apostrophe before each cell that would be taken for a formula."""
    csv.writer(file, lineterminator="\n").writerows(map(_escape_formula, row) for row in rows)


def _escape_formula(cell: str) -> str:
    if cell.lstrip().startswith(("=", "+", "-", "@")) and not _NUMBER.fullmatch(cell):
        return f"'{cell}"
    return cell
