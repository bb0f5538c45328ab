"""Estimates the memory that a job takes on each master."""

from collections.abc import Iterable
from typing import Any, Final

from msgspec.structs import astuple

from master.registry.jobs.records import JobRecord
from trimast.model.job import JobInfo
from trimast.model.resources import Resources
from trimast.model.value import Value

_TEXT_BYTES: Final = 56
"""What Python needs for a text besides its characters."""


def size_of(record: JobRecord) -> int:
    """About how many bytes of memory a job takes, in all of its versions."""
    good = None if record.good is None else record.good.info
    return size_of_info(record.info) + size_of_info(good) + size_of_info(record.rejected)


def size_of_info(info: JobInfo | None) -> int:
    """About how many bytes of memory the texts of a description take.

    A rule of `apply`: new fields of jobs may only add to it if they are set.
    """
    return size_of_texts(info)


def size_of_texts(value: Any) -> int:
    """The same for any value."""
    if isinstance(value, tuple) and set(map(type, value)) == {str}:
        return _TEXT_BYTES * len(value) + _length("".join(value))  # There may be 200,000 items.
    if type(value) is str:  # Not the values of enumerations, which take nothing.
        return _TEXT_BYTES + _length(value) if value else 0
    if isinstance(value, bytes):
        return len(value)
    if isinstance(value, Resources):
        return 0
    if isinstance(value, Value):
        return sum(map(size_of_texts, astuple(value)))
    if isinstance(value, Iterable) and not isinstance(value, str):
        return sum(map(size_of_texts, value))
    return 0


def _length(text: str) -> int:
    return len(text) if text.isascii() else 4 * len(text)
