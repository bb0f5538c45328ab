"""Substitutes the item of an instance for `{}` in its command. `{{}}` is a literal `{}`."""

import re
from shlex import quote
from typing import Final

from msgspec.structs import replace

from trimast.model.command import CommandInfo

_PLACEHOLDER: Final = re.compile(r"\{\{\}\}|\{\}")


def has_placeholder(command: CommandInfo) -> bool:
    """Return whether `substitute_item` would change the command."""
    return any(_PLACEHOLDER.search(text) for text in (command.value, *command.arguments))


def substitute_item(command: CommandInfo, item: str) -> CommandInfo:
    """Return the command with the item substituted. In a shell command, the item is quoted."""
    shown = quote(item) if command.shell else item

    def fill(text: str) -> str:
        return _PLACEHOLDER.sub(lambda found: shown if found[0] == "{}" else "{}", text)

    return replace(
        command, value=fill(command.value), arguments=tuple(map(fill, command.arguments))
    )
