"""Puts the item of an instance into its command, where `{}` stands; `{{}}` becomes `{}`."""

import re
from shlex import quote
from typing import Final

from msgspec.structs import replace

from trimast.model.command import CommandInfo

_PLACE: Final = re.compile(r"\{\{\}\}|\{\}")


def has_place(command: CommandInfo) -> bool:
    """Whether `filled` would change the command."""
    return any(_PLACE.search(text) for text in (command.value, *command.arguments))


def filled(command: CommandInfo, item: str) -> CommandInfo:
    """In a shell line, the item is quoted, so that the shell does not interpret it."""
    shown = quote(item) if command.shell else item

    def fill(text: str) -> str:
        return _PLACE.sub(lambda place: shown if place[0] == "{}" else "{}", text)

    return replace(
        command, value=fill(command.value), arguments=tuple(map(fill, command.arguments))
    )
