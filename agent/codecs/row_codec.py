"""Writes the fields of a dataclass as a JSON array, which is shorter than an object.

The position of a field never changes. A new field goes to the end, and needs a default.
"""

import dataclasses
from operator import attrgetter
from typing import Any, get_type_hints

from agent.codecs.value_codec import defaults_of, reader_of


class RowCodec:
    """
    Args:
        names: the fields of `kind`, in the order of the array.
        least: how many of them are always written. After these, fields at the end are left out as
            long as they have their default.
    """

    def __init__(self, kind: Any, *names: str, least: int) -> None:
        self._kind = kind
        self._names = names
        self._get = attrgetter(*names)
        hints = get_type_hints(kind)
        self._readers = [reader_of(hints[name]) for name in names]
        defaults = dict(defaults_of(kind))
        self._defaults = [defaults[name] for name in names]
        self._least = least

    def write(self, value: Any) -> list[Any]:
        """Values within it are left for `to_json`."""
        row = list(self._get(value))
        while len(row) > self._least and row[-1] == self._defaults[len(row) - 1]:
            row.pop()
        return row

    def read(self, row: list[Any]) -> Any:
        """None stands for the default. Raises ValueError, TypeError, KeyError."""
        if len(row) > len(self._names):
            raise ValueError(f"{len(row)} fields, of which {len(self._names)} are known")
        return self._kind(
            **{
                name: read(item)
                for name, read, default, item in zip(
                    self._names, self._readers, self._defaults, row, strict=False
                )
                if item is not None or default is dataclasses.MISSING
            }
        )
