"""Converts the keyword arguments of the SDK to the fields of a job."""

import reprlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from trimast.jobs.description import NEEDS_NAME, BadDescription, new_name


def description(
    command: str | Sequence[str] | None, *, name: str = "", **fields: Any
) -> Mapping[str, Any]:
    """Return the fields of a job, generating a name if there is none."""
    if _is_collection(command):
        command = list(command or ())
    if fields.get("replace") and not name:
        raise BadDescription(NEEDS_NAME)
    name = name or new_name(command, fields.get("image"))
    if fields.get("items") is not None:
        fields["items"] = _list_items(fields["items"])
    if fields.get("grid") is not None:
        fields["grid"] = _to_builtin(fields["grid"])
    return {"name": name, "command": command, **fields}


def _list_items(items: Any) -> list[Any]:
    if not _is_collection(items):
        raise BadDescription(
            f"items: must be a list with one value per instance, not {reprlib.repr(items)}"
        )
    listed = [_to_builtin(item) for item in items]
    if not listed:
        raise BadDescription("items: is empty, so there is nothing to do; pass at least one item")
    return listed


def _is_collection(value: Any) -> bool:
    return isinstance(value, Iterable) and not isinstance(value, str | bytes)


def _to_builtin(item: Any) -> Any:
    """Convert numpy and pandas values and ranges, which JSON cannot encode, to plain values."""
    if isinstance(item, Mapping):
        return {name: _to_builtin(value) for name, value in item.items()}
    if _is_collection(item) and getattr(item, "ndim", 1) > 0:
        return [_to_builtin(value) for value in item]
    if hasattr(item, "item"):
        return item.item()
    return item
