"""Reads the items of a job from the files of `--each-line` and `--each-row`."""

import csv
import io
from typing import BinaryIO

from trimast.cli.errors import InvalidUsage
from trimast.jobs.description import FILE_NAME_HINT, validate_utf8


def read_rows(file: BinaryIO) -> list[dict[str, str]]:
    """Read a CSV file in UTF-8, whose first row names the parameters. Blank lines are skipped."""
    try:
        text = file.read().decode("utf-8-sig")
        reader = csv.reader(io.StringIO(text, newline=""), strict=True, skipinitialspace=True)
        lines = [(reader.line_num, cells) for cells in reader if cells]
    except (UnicodeDecodeError, csv.Error) as error:
        raise InvalidUsage(f"{file.name} is not a CSV file in UTF-8: {error}") from None
    if len(lines) < 2:
        raise InvalidUsage(f"{file.name} needs a row of names, and a row for each instance")
    (_, header), *rows = lines
    names = [name.strip() for name in header]
    if len(set(names)) < len(names) or not all(map(str.isidentifier, names)):
        raise InvalidUsage(
            f"the first row of {file.name} must have distinct names between commas, such as"
            f" learning_rate,seed; not {','.join(names)[:80]!r}"
        )
    for number, cells in rows:
        if len(cells) != len(names):
            raise InvalidUsage(
                f"line {number} of {file.name} must have {len(names)} values, not {len(cells)};"
                " put a value with commas in double quotes"
            )
    return [dict(zip(names, cells, strict=True)) for _, cells in rows]


def read_lines(file: BinaryIO) -> list[str]:
    """Read lines as UTF-8 regardless of the locale, so that tasks get the same bytes.

    Only LF and CR LF terminate a line.
    """
    data = file.read()
    if not data:
        raise InvalidUsage(f"{file.name} has no lines, so there is nothing to do")
    stripped = (line.removesuffix(b"\r") for line in data.removesuffix(b"\n").split(b"\n"))
    lines = [line.decode(errors="surrogateescape") for line in stripped]
    for number, line in enumerate(lines, 1):
        if error := validate_utf8(line):
            raise InvalidUsage(f"line {number} of {file.name}: {error}; {FILE_NAME_HINT}")
    return lines
