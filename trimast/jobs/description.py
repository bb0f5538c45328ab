"""Checks the description of a job before it is sent."""

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_BYTE: Final = 0xDC00
"""Python reads a byte that is not UTF-8 as the character with this number more."""
_CHARS_SHOWN: Final = 40
FOR_FILES: Final = (
    "if it is the name of a file, let a shell on the agent find it: sh -c 'cat caf?.txt'"
)


class BadDescription(ValueError):
    """The text names the field and the remedy."""


class NewName(str):
    """The name of a job that no other job has had."""

    __slots__ = ()


def new_name(command: str | Sequence[str]) -> NewName:
    """The client chooses the name, so that a repeated submission does not create a second job.

    Raises:
        BadDescription: there is no program.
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
    """Refuse what has no form in JSON, or no text in UTF-8. The masters check everything else.

    Raises:
        BadDescription
    """
    for name, value in fields.items():
        _check(name, value)


def _check(field: str, value: Any) -> None:
    match value:
        case str():
            if fault := fault_of_text(value):
                raise BadDescription(f"{field}: {fault}; {FOR_FILES}")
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


def fault_of_text(text: str) -> str | None:
    """Files may have names that are not UTF-8, and a command line contains them as they are."""
    found = _SURROGATE.search(text)
    if found is None:
        return None
    near = text[max(0, found.start() - _CHARS_SHOWN) : found.end() + _CHARS_SHOWN]
    return f"'{_SURROGATE.sub(_escaped, near)}' is not valid UTF-8"


def _escaped(found: re.Match[str]) -> str:
    number = ord(found[0])
    return f"\\x{number - _BYTE:02x}" if 0x80 <= number - _BYTE <= 0xFF else f"\\u{number:04x}"
