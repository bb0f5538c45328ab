"""Marks the stored fields of a job that were added after release 1.0.

An older master would drop such a field. So a job that sets one is accepted only when all masters
know it.
"""

from dataclasses import dataclass
from functools import cache
from typing import get_args, get_type_hints

from msgspec.structs import FieldInfo, astuple, fields

from trimast.model.value import Value


@dataclass(frozen=True)
class Since:
    """The first command version that has a field, as in `nice: Annotated[int, Since(2)] = 0`.

    The default of the field is what jobs from before that version mean.
    """

    version: int


@cache
def list_added_fields(kind: type[Value]) -> tuple[tuple[FieldInfo, int], ...]:
    """Return the fields that are marked with `Since`, each with its version."""
    hints = get_type_hints(kind, include_extras=True)
    return tuple(
        (field, mark.version)
        for field in fields(kind)
        for mark in get_args(hints[field.name])
        if isinstance(mark, Since)
    )


def find_required_version(value: object) -> int:
    """Return the first command version that can store a value, with all values inside it."""
    if isinstance(value, tuple) and value and isinstance(value[0], Value):
        return max(map(find_required_version, value))
    if not isinstance(value, Value):
        return 1
    versions = [find_required_version(part) for part in astuple(value)]
    for field, version in list_added_fields(type(value)):
        if getattr(value, field.name) != field.default:
            versions.append(version)
    return max(versions, default=1)
