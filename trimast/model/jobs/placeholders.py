"""Substitutes the item of an instance for `{}` in its command. `{{}}` is a literal `{}`."""

import re
from shlex import quote
from typing import Final

from msgspec.structs import replace

from trimast.model.command import CommandInfo

_PLACEHOLDER: Final = re.compile(r"\{\{\}\}|\{\}")
_SLURM_PATTERN: Final = re.compile("%([0-9]?)([%Aajx])")


def has_placeholder(command: CommandInfo, *paths: str) -> bool:
    """Return whether substituting an item would change the command or one of the paths."""
    values = (value for _, value in command.environment)
    return any(map(_PLACEHOLDER.search, (command.value, *command.arguments, *values, *paths)))


def substitute(text: str, item: str) -> str:
    """Return the string with the item in place of each `{}`."""
    if "{}" not in text:
        return text

    def expand(found: "re.Match[str]") -> str:
        if found[0] == "{}":
            return item
        return "{}"  # The placeholder was escaped.

    return _PLACEHOLDER.sub(expand, text)


def substitute_item(command: CommandInfo, item: str) -> CommandInfo:
    """Return the command with the item substituted. In a shell command, the item is quoted."""
    command_item = quote(item) if command.shell else item
    return replace(
        command,
        value=substitute(command.value, command_item),
        arguments=tuple(substitute(text, item) for text in command.arguments),
        environment=tuple((name, substitute(value, item)) for name, value in command.environment),
    )


def substitute_slurm_patterns(path: str, job: str, item: str, *, is_array: bool) -> str:
    """Return an output path with the patterns of `sbatch --output` replaced, such as `%A_%3a`."""
    job_id = f"{job}_{item}" if is_array else job
    values = {"%": "%", "A": job, "x": job, "a": item, "j": job_id}
    return _SLURM_PATTERN.sub(lambda found: values[found[2]].zfill(int(found[1] or 0)), path)
