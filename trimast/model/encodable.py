"""Checks for strings and integers that cannot be stored or sent to another process."""

from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from msgspec import Struct, msgpack
from msgspec.structs import asdict


def is_encodable(text: str) -> bool:
    """Return whether the string can be encoded as UTF-8.

    Undecodable file names, and JSON with a lone surrogate, produce strings that cannot.
    """
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True


def validate_storable(value: Any) -> str | None:
    """Return an error that names the first field that cannot be serialized, or None."""
    # The encoder is much faster than the search, but does not name the field.
    with suppress(ValueError, OverflowError, TypeError):
        msgpack.encode(value)
        return None
    found = _find_unstorable(value)
    if found is None:
        return None
    return " ".join(found).lstrip(". ")


def _find_unstorable(value: Any) -> tuple[str, str] | None:
    """Return the path of the field, such as `.template.command.value`, and the problem."""
    if isinstance(value, str):
        if is_encodable(value):
            return None
        return ("", "is not valid UTF-8")
    if isinstance(value, int):
        if -(2**63) <= value < 2**64:
            return None
        return ("", "does not fit into 64 bits")
    if isinstance(value, Struct):
        parts: Iterable[tuple[str, Any]] = (
            (f".{name}", field) for name, field in asdict(value).items()
        )
    elif isinstance(value, tuple | list | frozenset):
        parts = ((f"[{number}]", item) for number, item in enumerate(value))
    else:
        return None
    for name, part in parts:
        found = _find_unstorable(part)
        if found is not None:
            return name + found[0], found[1]
    return None
