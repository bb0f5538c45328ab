"""Expands the parameters of a job, from `grid` and from mappings in `items`, to its items."""

import json
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import product
from typing import Final

from trimast.model.encodable import is_encodable
from trimast.model.jobs.arrays import INDEXES_MAX
from trimast.model.jobs.items import ITEMS_BYTES_MAX, Parameter, parse_decimal, spell
from trimast.model.specs import field_errors

PARAMETERS_MAX: Final = 100
VALUE_CHARS_MAX: Final = 10_000
_NAME: Final = re.compile("[A-Za-z][A-Za-z0-9_]{0,63}")
_RESERVED_NAME: Final = re.compile(
    r"(TRIMAST_|MESOS_|SLURM_|LD_|BASH)\w*|PORT[0-9]*|PS[0-4]|(CD|PYTHON)?PATH|(PYTHON)?HOME|USER"
    "|LOGNAME|SHELL(OPTS)?|IFS|ENV|(OLD)?PWD|TMPDIR|VIRTUAL_ENV|(CUDA|NVIDIA)_VISIBLE_DEVICES"
    "|E?UID|PPID|GROUPS|RANDOM|SECONDS|LINENO|SHLVL|OPTIND|HOSTNAME|LANG|LC_ALL"
)
"""Variables that decide which code runs, or that an agent or a shell would overwrite."""
_ENTRY: Final = re.compile(r' *+(?:"((?:[^"]|"")*+)" *+|([^,"][^,]*+))(,|\Z)')
_RANGE: Final = re.compile("(-?[0-9]{1,15})-(-?[0-9]{1,15})(?::([0-9]{1,15}))?")
_MONTH: Final = re.compile("[0-9]{4}-[0-9]{2}")
_RANGE_LIKE: Final = re.compile(r"-?[0-9.]{1,20}(-|\.\.)-?[0-9.]{1,20}(:[0-9.]{1,20})?")
_NUMBER: Final = re.compile(r"-?(0|[1-9][0-9]{0,14})(\.[0-9]{1,30})?([eE][-+]?[0-9]{1,2})?")
_QUOTING: Final = "to use it as it is, put it in double quotes"

Columns = dict[str, list[str]]
"""The values of parameters that vary together. All lists have the same length."""


class Grid:
    """All combinations of the rows of `items` and the values of `grid`. The last varies fastest.

    Attributes:
        values: The values that each parameter takes.
        count: The number of combinations.

    Raises:
        ValueError: Names the field, the invalid name or value, and the remedy.
    """

    def __init__(
        self,
        rows: Sequence[Parameter | Mapping[str, Parameter]],
        axes: Mapping[str, Parameter | list[Parameter]],
    ) -> None:
        self.values: Columns = {}
        self._factors: list[Columns] = []
        self.count = 1
        if axes or any(isinstance(row, dict) for row in rows):
            with field_errors("items"):
                self._add_rows(rows)
        for name, given in axes.items():
            with field_errors(f"grid.{name:.64}"):
                self._add({name: _list_values(given)})

    def encode_items(self) -> tuple[str, ...]:
        """Return the items, as `JobItems` describes them. Raises ValueError if they are too big."""
        factors = [
            list(map(",".join, zip(*map(_encode_column, columns.values()), strict=True)))
            for columns in self._factors
        ]
        # A small grid may have a huge product, so its size is computed first.
        size = sum(len(",".join(rows)) * (self.count // len(rows)) for rows in factors)
        if size > ITEMS_BYTES_MAX:
            raise ValueError(
                f"grid: the values of {self.count} instances exceed {ITEMS_BYTES_MAX} bytes;"
                " shorten them, or submit several jobs"
            )
        return tuple(map("[{}]".format, map(",".join, product(*factors))))

    def is_unique(self, path: str) -> bool:
        """Return whether the parameters in a path tell all instances apart."""
        distinct = 1
        for columns in self._factors:
            used = [values for name, values in columns.items() if f"{{{name}}}" in path]
            if used:
                distinct *= len(set(zip(*used, strict=True)))
        return distinct == self.count

    def _add_rows(self, rows: Sequence[Parameter | Mapping[str, Parameter]]) -> None:
        columns: Columns = {}
        for number, row in enumerate(rows):
            if not isinstance(row, dict) or not row:
                raise ValueError(f"with parameters, item {number} must map names to values too")
            if columns and row.keys() != columns.keys():
                name = min(row.keys() ^ columns.keys())
                raise ValueError(
                    f"only one of the items 0 and {number} has {name[:64]!r}; give it to all items"
                )
            for name, value in row.items():
                columns.setdefault(name, []).append(spell(value))
        if columns:
            self._add(columns)

    def _add(self, columns: Columns) -> None:
        for name, values in columns.items():
            if name in self.values:
                raise ValueError("is also a name in `items`; remove one of them")
            _check_column(name, values)
        self.values |= columns
        self._factors.append(columns)
        self.count *= max(map(len, columns.values()))
        if len(self.values) > PARAMETERS_MAX:
            raise ValueError(f"a job may have at most {PARAMETERS_MAX} parameters")
        _check_count(self.count)


def _check_count(count: int) -> None:
    if count > INDEXES_MAX:
        raise ValueError(f"makes more than {INDEXES_MAX} instances; submit several jobs")


def is_parameter_name(name: str) -> bool:
    return bool(_NAME.fullmatch(name)) and not _RESERVED_NAME.fullmatch(name)


def _check_column(name: str, values: list[str]) -> None:
    if not _NAME.fullmatch(name):
        raise ValueError(
            f"the name {name[:64]!r} must be a letter and up to 63 letters, digits or underscores"
            " (example: learning_rate)"
        )
    if _RESERVED_NAME.fullmatch(name):
        raise ValueError(
            f"a parameter is also a variable, and ${name} has a meaning of its own; choose another"
            f" name, such as {name.lower()}"
        )
    text = "".join(values)
    if "\0" in text or not is_encodable(text) or max(map(len, values)) > VALUE_CHARS_MAX:
        raise ValueError(
            f"each value of {name} must be UTF-8 without NUL, with at most {VALUE_CHARS_MAX}"
            " characters"
        )


def _list_values(given: Parameter | list[Parameter]) -> list[str]:
    if isinstance(given, str):
        values = _parse_values(given)
    elif isinstance(given, list):
        values = list(map(spell, given))
    else:
        values = [spell(given)]
    if not values:
        raise ValueError("has no values, so there is nothing to do")
    [(value, count)] = Counter(values).most_common(1)
    if count > 1:
        raise ValueError(
            f"has {value[:40]!r} more than once; to repeat runs, add a parameter such as run=1-3"
        )
    return values


def _parse_values(text: str) -> list[str]:
    """Return the values of a string such as `1-8,1e-3,"a,b"`. Quotes work as in CSV."""
    values: list[str] = []
    position = 0
    while found := _ENTRY.match(text, position):
        quoted, plain, comma = found.groups()
        if plain:
            values += _expand_range(plain.rstrip(" "))
        else:
            values.append(quoted.replace('""', '"'))
        _check_count(len(values))
        if not comma:
            return values
        position = found.end()
    raise ValueError(
        f'{text[:40]!r} has an empty value or a stray quote (examples: 1-8 or a,b or "a,b","")'
    )


def _expand_range(text: str) -> list[str]:
    """Return the numbers of a range such as `0-100:10` or `01-12`, or else the string itself."""
    if _MONTH.fullmatch(text) or not _RANGE_LIKE.fullmatch(text):
        return [text]
    found = _RANGE.fullmatch(text)
    if found is None:
        raise ValueError(f"{text} is not a range of integers (examples: 1-8, 0-100:10); {_QUOTING}")
    first = int(found[1])
    last = int(found[2])
    step = int(found[3] or 1)
    if last < first or not step:
        raise ValueError(f"the range {text} must ascend, with a step of at least 1; {_QUOTING}")
    numbers = range(first, last + 1, step)
    _check_count(len(numbers))
    width = len(found[1]) if found[1].startswith("0") else 0
    return [str(number).zfill(width) for number in numbers]


def _encode_column(values: list[str]) -> list[str]:
    """Return each value as JSON: as a number or a boolean if all are one, and else as a string."""
    distinct = set(values)
    if all(map(_is_number, distinct)) or distinct <= {"true", "false"}:
        return values
    return list(map(json.JSONEncoder(ensure_ascii=False).encode, values))


def _is_number(text: str) -> bool:
    if not _NUMBER.fullmatch(text) or text == "-0":
        return False
    return text.removeprefix("-").isdigit() or isinstance(parse_decimal(text), float)
