"""Estimates the memory that a job takes on each master."""

from collections.abc import Iterable
from typing import Any, Final

from msgspec.structs import astuple

from master.registry.jobs.records import JobRecord
from trimast.model.job import JobInfo
from trimast.model.resources import Resources
from trimast.model.value import Value

_STRING_BYTES: Final = 56
"""Python's overhead for a string, in addition to its characters."""


def size_of(record: JobRecord) -> int:
    """Return the estimated memory of a job in bytes, including all of its versions."""
    good = None if record.good is None else record.good.info
    return size_of_info(record.info) + size_of_info(good) + size_of_info(record.rejected)


def size_of_info(info: JobInfo | None) -> int:
    """Return the estimated memory of the strings in a job specification, in bytes.

    The result affects `apply`, so a new job field may add to it only when the field is set.
    """
    return size_of_strings(info)


def size_of_strings(value: Any) -> int:
    """Return the estimated memory of the strings in any value, in bytes."""
    if isinstance(value, tuple) and set(map(type, value)) == {str}:
        return _STRING_BYTES * len(value) + _length("".join(value))  # There may be 200,000 items.
    if type(value) is str:  # Enum members are excluded, because they need no extra memory.
        return _STRING_BYTES + _length(value) if value else 0
    if isinstance(value, bytes):
        return len(value)
    if isinstance(value, Resources):
        return 0
    if isinstance(value, Value):
        return sum(map(size_of_strings, astuple(value)))
    if isinstance(value, Iterable) and not isinstance(value, str):
        return sum(map(size_of_strings, value))
    return 0


def _length(text: str) -> int:
    return len(text) if text.isascii() else 4 * len(text)
