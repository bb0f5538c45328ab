"""Presents the settings of a process as flags, which Mesos tools read as strings."""

from dataclasses import fields
from typing import Any


def flags_of(config: Any, hidden: frozenset[str] = frozenset()) -> dict[str, str]:
    """Return the fields of a dataclass as strings, except `hidden` ones, which may be secret."""
    names = (field.name for field in fields(config))
    return {name: _text(getattr(config, name)) for name in names if name not in hidden}


def _text(value: object) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, tuple):
        return ",".join(map(str, value))
    return "" if value is None else str(value)
