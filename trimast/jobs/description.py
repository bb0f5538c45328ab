"""Checks the description of a job before it is sent."""

import os
import re
import reprlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import date
from functools import cache
from itertools import count
from pathlib import Path
from types import UnionType
from typing import Any, Final

from trimast.model.strings import correct_typo

_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_SURROGATE_OFFSET: Final = 0xDC00
"""The offset of the surrogates with which Python represents bytes that are not UTF-8."""
_CHARS_SHOWN: Final = 40
_COMMAND: Final = "a string, or a list of strings that begins with the program"
NONE: Final = "none"
"""The value that turns off the default of `project` or `requirements`."""
RESERVED_BY_MAP: Final = (
    "command",
    "count",
    "array",
    "grid",
    "calls",
    "service",
    "gang",
    "cron",
    "oom_policy",
    "replace",
    "every_agent",
)
"""The fields that `map` sets itself, or that do not apply to calls."""
RESERVED_BY_DASK: Final = (
    "array",
    "count",
    "cron",
    "every_agent",
    "gang",
    "grid",
    "items",
    "kill_signal",
    "service",
)
"""The fields that do not apply to Dask workers."""
NEEDS_NAME: Final = "replace: needs the `name` that the job is to take"
FILE_NAME_HINT: Final = (
    "if it is the name of a file, let a shell on the agent find it: sh -c 'cat caf?.txt'"
)


class BadDescription(ValueError):
    """A job description is invalid. The message names the field and the remedy."""


def new_name(command: str | Sequence[str] | None, image: Any = None) -> str:
    """Generate a job name, with enough digits to be unique among thousands of jobs.

    Every user sees the name, so it has nothing of the command but the file name of its program.

    Raises:
        BadDescription: The command names no program.
    """
    if not command and image:
        command = [str(image).partition("@")[0].rpartition("/")[2].partition(":")[0] or "image"]
    _check_command(command)
    return add_suffix(Path(_find_program(command or ())).stem)


def add_suffix(name: str) -> str:
    """Return a job name that begins with the valid characters of a name that may be public."""
    stem = "".join(c for c in name if c.isascii() and (c.isalnum() or c in "_-")) or "job"
    return f"{stem[:40]}-{new_suffix()}"


def _find_program(command: str | Sequence[str]) -> str:
    """Return the first word of a command, or "" if that may be anything but a path."""
    words = command.split() if isinstance(command, str) else command
    is_path = all(character.isalnum() or character in "/._-+~" for character in words[0])
    return words[0] if is_path else ""


def new_suffix() -> str:
    """Return ten hexadecimal digits. They count up, because ascending names can share a commit."""
    return f"{next(_start_suffixes()) % 16**10:010x}"


@cache
def _start_suffixes() -> Iterator[int]:
    return count(int.from_bytes(os.urandom(5)))


os.register_at_fork(after_in_child=_start_suffixes.cache_clear)


def check_description(fields: Mapping[str, Any]) -> None:
    """Raise BadDescription for a job that a client cannot prepare or send.

    This covers values that JSON or UTF-8 cannot encode, and the types of the fields that clients
    rewrite or remove. The masters validate everything else.
    """
    for name, value in fields.items():
        _check(name, value)
    if fields.get("command") is not None:
        _check_command(fields["command"])
    elif not fields.get("image"):
        raise BadDescription(_describe_missing_command(fields))
    check_client_fields(fields)


def check_client_fields(fields: Mapping[str, Any]) -> None:
    """Raise BadDescription if a field that clients rewrite or remove has the wrong type."""
    for name, (is_valid, expected) in _CLIENT_RULES.items():
        value = fields.get(name)
        if value is not None and not is_valid(value):
            raise BadDescription(f"{name}: must be {expected}, not {reprlib.repr(value)}")


def as_list(value: str | Sequence[str] | None) -> list[str]:
    """Return the entries of a field in which one string may stand for a list."""
    if isinstance(value, str):
        return [value]
    return list(value or ())


def _describe_missing_command(fields: Mapping[str, Any]) -> str:
    if typo := correct_typo("command", fields.keys() - {"command"}):
        return f"unknown field {typo!r}; did you mean 'command'?"
    return f"command: is required, and must be {_COMMAND}"


def _check_command(command: Any) -> None:
    words = command.split() if isinstance(command, str) else command
    if not (_is_list_of(words, str) and words and words[0]):
        raise BadDescription(f"command: must be {_COMMAND}, not {reprlib.repr(command)}")


def _is_list_of(value: Any, kind: type | UnionType) -> bool:
    return isinstance(value, list | tuple) and all(isinstance(item, kind) for item in value)


def _is_environment(value: Any) -> bool:
    return isinstance(value, dict) and _is_list_of([*value, *value.values()], str)


def _is_count(value: Any) -> bool:
    return type(value) is int and value >= 1


def _is_paths(value: Any) -> bool:
    paths = [value] if isinstance(value, str) else value
    return _is_list_of(paths, str) and all(paths)


_CLIENT_RULES: Final[Mapping[str, tuple[Callable[[Any], bool], str]]] = {
    "name": (lambda value: isinstance(value, str), "a string"),
    "cwd": (lambda value: isinstance(value, str), "a string"),
    "env": (_is_environment, "a mapping of names to strings"),
    "grid": (
        lambda value: isinstance(value, dict),
        "a mapping such as {'seed': [1, 2]} (for rows, use `items`)",
    ),
    "uris": (lambda value: _is_list_of(value, str | dict), "a list of strings or mappings"),
    "files": (_is_paths, "a list of paths such as ['run.sh', 'data/']"),
    "exclude": (_is_paths, "a list of patterns such as ['.git', '*.pyc']"),
    "project": (lambda value: isinstance(value, str), "the path of a directory as a string"),
    "requirements": (_is_paths, "a list such as ['requirements.txt', 'numpy>=2']"),
    "extras": (_is_paths, "a list such as ['gpu']"),
    "groups": (_is_paths, "a list such as ['test']"),
    "python_version": (lambda value: isinstance(value, str), "a string such as '3.12'"),
    "environment": (lambda value: isinstance(value, dict), "a mapping (for variables, use `env`)"),
    "provenance": (lambda value: isinstance(value, dict), "a mapping"),
    "nodes": (_is_count, "a whole number, and at least 1"),
    "ntasks": (_is_count, "a whole number, and at least 1"),
    "clean": (lambda value: isinstance(value, bool), "true or false"),
}
"""A test and a description of the valid values of each field that clients use.

Clients do not use `ClientJobSpec` for this, because msgspec is slow to import.
"""


def _check(field: str, value: Any) -> None:
    match value:
        case str():
            if error := validate_utf8(value):
                raise BadDescription(f"{field}: {error}; {FILE_NAME_HINT}")
        case dict():
            for name, item in value.items():
                _check(field, name)
                _check(f"{field}.{name}", item)
        case list() | tuple():
            for item in value:
                _check(field, item)
        case date() if field == "begin":
            pass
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
    if 0x80 <= number - _SURROGATE_OFFSET <= 0xFF:
        return f"\\x{number - _SURROGATE_OFFSET:02x}"
    return f"\\u{number:04x}"
