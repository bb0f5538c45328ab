"""Reads the items of a job from the files of `--each-line` and `--each-row`."""

import csv
import io
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import BinaryIO, Final, NamedTuple

import click

from trimast.cli.errors import InvalidUsage
from trimast.model.jobs.arrays import INDEXES_MAX
from trimast.model.jobs.choices import COUNT_MAX
from trimast.model.jobs.grid import is_parameter_name
from trimast.model.jobs.items import ITEMS_BYTES_MAX
from trimast.model.strings import printable
from trimast.process.text_files import FILE_BYTES_MAX, decode_text

_DELIMITERS: Final = ",;\t|"
_TITLE_LINES_MAX: Final = 20
_HEADER_CHARS_MAX: Final = 64 * 1024


class _Header(NamedTuple):
    """A line that may have the names of the columns.

    Attributes:
        position: The number of lines above it.
        names: Its cells that are not empty.
    """

    position: int
    delimiter: str
    names: list[str]


class _Record(NamedTuple):
    """A row that is not empty, with the number of its last line, and the text of its lines."""

    number: int
    cells: list[str]
    source: str


def read_lines(file: BinaryIO) -> list[str]:
    """Return the lines that are not blank: an empty item turns `rm -r out/{}` into `rm -r out/`."""
    lines = [item for line in _read(file, COUNT_MAX).split("\n") if (item := line.strip(" \t"))]
    lines = [line for line in lines if not line.isspace()]
    if not lines:
        raise InvalidUsage(f"{file.name} has no lines, so there is nothing to do")
    if len(lines) > COUNT_MAX:
        raise _refuse_size(file, COUNT_MAX)
    return lines


def read_rows(
    file: BinaryIO, placeholders: Iterable[str] = (), variables: Iterable[str] = ()
) -> list[dict[str, str]]:
    """Read a CSV file whose header names the parameters. A title and empty rows are skipped.

    Args:
        placeholders: The words that the job has in braces. A column takes the spelling of its word.
        variables: The names that the job may read otherwise. Only a used column can be an error.
    """
    lines = io.StringIO(_read(file, INDEXES_MAX)).readlines()
    words = set(placeholders)
    spellings = {_normalize(word): word for word in sorted(words)}
    header = _find_header(lines, spellings)
    try:
        records = list(islice(_parse_records(lines, header), INDEXES_MAX + 2))
    except csv.Error as error:
        raise InvalidUsage(f"{file.name} is not a valid CSV file: {error}") from None
    if len(records) < 2:
        raise InvalidUsage(f"{file.name} needs a row of names, and a row for each instance")
    titles = records[0].cells
    rows = records[1:]
    if len(rows) > INDEXES_MAX:
        raise _refuse_size(file, INDEXES_MAX)
    if records[0].source.startswith('"') and all(len(row.cells) == len(titles) + 1 for row in rows):
        titles = ["", *titles]  # R's `write.table` gives the names of the rows no title.
    names = [title.strip() for title in titles]
    if words.isdisjoint(names) or len(set(map(_normalize, names))) == len(set(names)):
        names = [name if name in words else spellings.get(_normalize(name), name) for name in names]
    used = words.union(variables)
    counts = Counter(names)
    is_ambiguous = any(counts[name] > 1 for name in used)
    columns = {
        position: name
        for position, name in enumerate(names)
        if name in used or (counts[name] == 1 and is_parameter_name(name))
    }
    if is_ambiguous or not columns:
        raise InvalidUsage(
            f"the first row of {file.name} must have distinct names, such as learning_rate,seed;"
            f" not {header.delimiter.join(titles)[:80]!r}"
        )
    if title := "".join(lines[: header.position]).strip(f'{_DELIMITERS}" \n'):
        note = f"skipped the title of {file.name}: {title[:80]}"
        click.echo(f"trimast: {printable(note)}", err=True)
    required = {position: name for position, name in columns.items() if name in used}
    for row in rows:
        if problem := _validate_row(row, titles, required):
            raise InvalidUsage(f"line {row.number} of {file.name} {problem}")
    return [{name: row.cells[position] for position, name in columns.items()} for row in rows]


def _read(file: BinaryIO, lines_max: int) -> str:
    data = file.read(FILE_BYTES_MAX + 1)
    if len(data) > FILE_BYTES_MAX:
        raise _refuse_size(file, lines_max)
    try:
        return decode_text(data)
    except ValueError as error:
        raise InvalidUsage(f"{file.name}: {error}") from None


def _refuse_size(file: BinaryIO, lines_max: int) -> InvalidUsage:
    return InvalidUsage(
        f"{file.name} is too large: a job may have {lines_max:,} rows, whose values take at most"
        f" {ITEMS_BYTES_MAX >> 20} MiB; split the file, and submit several jobs"
    )


def _normalize(name: str) -> str:
    return re.sub("[ .-]", "_", name.lower())


def _find_header(lines: Sequence[str], spellings: Mapping[str, str]) -> _Header:
    """Return the line that names most placeholders, or else the first line that is not a title."""

    def count_placeholders(header: _Header) -> int:
        return len(spellings.keys() & map(_normalize, header.names))

    splits = (_split_header(*line) for line in enumerate(lines[:_TITLE_LINES_MAX]))
    candidates = [header for header in splits if header.names]
    if not candidates:
        return _Header(0, ",", [])
    best = max(candidates, key=count_placeholders)
    if count_placeholders(best):
        return best
    if candidates[0].names[0].isidentifier():
        return candidates[0]
    return next((header for header in candidates if len(header.names) > 1), candidates[0])


def _split_header(position: int, line: str) -> _Header:
    """Split a line at its most frequent delimiter. A valid name contains none of them."""
    line = line[:_HEADER_CHARS_MAX]
    delimiter = max(_DELIMITERS, key=line.count)
    cells = next(csv.reader([line], delimiter=delimiter, skipinitialspace=True))
    return _Header(position, delimiter, [cell.strip() for cell in cells if cell.strip()])


def _parse_records(lines: list[str], header: _Header) -> Iterator[_Record]:
    """Yield the rows from the header on."""
    start = header.position
    reader = csv.reader(
        lines[start:], delimiter=header.delimiter, strict=True, skipinitialspace=True
    )
    for padded in reader:
        end = header.position + reader.line_num
        source = "".join(lines[start:end])
        start = end
        cells = [_strip_unquoted(cell, source) for cell in padded]
        if any(cells):
            yield _Record(end, cells, source)


def _strip_unquoted(cell: str, source: str) -> str:
    stripped = cell.strip()
    if stripped != cell and '"{}"'.format(cell.replace('"', '""')) in source:
        return cell
    return stripped


def _validate_row(row: _Record, titles: list[str], required: Mapping[int, str]) -> str | None:
    cells = row.cells
    if cells == titles:
        return "repeats the row of names; remove it"
    # A value beyond the last name is most likely the second half of one with a comma.
    width = max(position for position, title in enumerate(titles, 1) if title)
    if len(cells) < width or any(cells[width:]):
        count = len(cells) if len(cells) < width else sum(map(bool, cells[width:])) + width
        return f"must have {width} values, not {count}; put a value with commas in double quotes"
    for position, name in required.items():
        if not cells[position] and '""' not in row.source:
            return (
                f'has an empty cell in the column {name}; remove the row, or write "" for an'
                " empty value"
            )
    return None
