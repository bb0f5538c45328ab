"""Finds text that has no form in messages between processes."""

from collections.abc import Iterable
from typing import Any

from msgspec import Struct
from msgspec.structs import asdict


def is_writable(text: str) -> bool:
    """Whether the text can be written as UTF-8.

    Python reads file names with other bytes, and JSON with half of a surrogate pair, as text that
    cannot.
    """
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True


def bad_text_in(value: Any) -> str | None:
    """The place of the first text that is not valid, such as `template.command.value`."""
    if isinstance(value, str):
        return None if is_writable(value) else ""
    if isinstance(value, Struct):
        parts: Iterable[tuple[str, Any]] = asdict(value).items()
    elif isinstance(value, tuple | list | frozenset):
        parts = ((f"[{number}]", each) for number, each in enumerate(value))
    else:
        return None
    for name, part in parts:
        place = bad_text_in(part)
        if place is not None:
            return f"{name}.{place}".strip(".").replace(".[", "[")
    return None
