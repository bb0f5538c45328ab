"""Checks the description of a job before it is sent."""

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_SURROGATE_OFFSET: Final = 0xDC00
"""The offset of the surrogates with which Python represents bytes that are not UTF-8."""
_CHARS_SHOWN: Final = 40
FILE_NAME_HINT: Final = (
    "if it is the name of a file, let a shell on the agent find it: sh -c 'cat caf?.txt'"
)


class BadDescription(ValueError):
    """A job description is invalid. The message names the field and the remedy."""


class NewName(str):
    """A generated job name, which no other job has had."""

    __slots__ = ()


def new_name(command: str | Sequence[str]) -> NewName:
    """Generate a job name, so that a retried submission does not create a second job.

    Raises:
        BadDescription: the command names no program.
    """
    words = command.split() if isinstance(command, str) else command
    if not isinstance(words, Sequence) or not words or not isinstance(words[0], str):
        raise BadDescription(
            "command: must be a string, or a list of strings that begins with the program"
        )
    name = Path(words[0]).name
    stem = "".join(c for c in name if c.isascii() and (c.isalnum() or c in "_-")) or "job"
    return NewName(f"{stem[:40]}-{os.urandom(3).hex()}")


def check_description(fields: Mapping[str, Any]) -> None:
    """Raise BadDescription for values that JSON or UTF-8 cannot encode.

    The masters validate everything else.
    """
    for name, value in fields.items():
        _check(name, value)


def _check(field: str, value: Any) -> None:
    match value:
        case str():
            if error := validate_utf8(value):
                raise BadDescription(f"{field}: {error}; {FILE_NAME_HINT}")
        case dict():
            for name, each in value.items():
                _check(field, name)
                _check(f"{field}.{name}", each)
        case list() | tuple():
            for each in value:
                _check(field, each)
        case None | bool() | int() | float():
            pass
        case _:
            raise BadDescription(
                f"{field}: must be a string, number, list or mapping, not {value!r}"
            )


def validate_utf8(text: str) -> str | None:
    """Return an error if a string is not valid UTF-8, as file names in arguments may not be."""
    found = _SURROGATE.search(text)
    if found is None:
        return None
    near = text[max(0, found.start() - _CHARS_SHOWN) : found.end() + _CHARS_SHOWN]
    return f"'{_SURROGATE.sub(_escaped, near)}' is not valid UTF-8"


def _escaped(found: re.Match[str]) -> str:
    number = ord(found[0])
    return (
        f"\\x{number - _SURROGATE_OFFSET:02x}"
        if 0x80 <= number - _SURROGATE_OFFSET <= 0xFF
        else f"\\u{number:04x}"
    )
