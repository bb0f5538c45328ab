"""Parses the indexes of a job array, in the syntax of `sbatch --array`."""

import re
from typing import Final

INDEXES_MAX: Final = 100_000
_NUMBER: Final = "[0-9]{1,9}"
_RANGE: Final = f"({_NUMBER})(?:-({_NUMBER})(?::({_NUMBER}))?)?"
ARRAY_PATTERN: Final = rf"\[?{_RANGE}(?:,{_RANGE})*\]?(?:%{_NUMBER}\]?)?"
"""Slurm allows brackets around the indexes."""


def parse_array(text: str) -> tuple[list[int], int | None]:
    """Return the sorted, distinct indexes of `1-30:2,45%4`, and the limit after `%`, if any.

    Raises:
        ValueError: the string is malformed, or has too many indexes.
    """
    if re.search("[0-9]{10}", text):
        raise ValueError(f"must have at most {INDEXES_MAX} indexes, each of at most 9 digits")
    if re.fullmatch(ARRAY_PATTERN, text) is None:
        raise ValueError(
            f"{text[:40]!r} is not a list of indexes (examples: 1-30,45 or 0-100:10 or 1-30%4)"
        )
    ranges, _, limit = text.replace("]", "").partition("%")
    if limit and not int(limit):
        raise ValueError("the limit after % must be at least 1")
    indexes: list[int] = []
    for found in re.finditer(_RANGE, ranges):
        first = int(found[1])
        last = int(found[2] or found[1])
        step = int(found[3] or 1)
        if last < first or not step:
            raise ValueError(f"the range {found[0]} must ascend, with a step of at least 1")
        more = range(first, last + 1, step)
        if len(indexes) + len(more) > INDEXES_MAX:
            raise ValueError(f"must have at most {INDEXES_MAX} indexes; use `count` for more")
        indexes += more
    max_parallel = int(limit) if limit else None
    return sorted(set(indexes)), max_parallel
