"""Substitutes the item and the parameters of an instance in its command; see `braces.py`."""

import re
from shlex import quote
from typing import Final

from msgspec.structs import replace

from trimast.model.command import CommandInfo
from trimast.model.jobs.braces import substitute

_SLURM_PATTERN: Final = re.compile("%([0-9]?)([%Aajx])")


def has_placeholder(command: CommandInfo, *paths: str) -> bool:
    """Return whether substituting an item would change the command or one of the paths."""
    values = (value for _, value in command.environment)
    return any("{}" in text for text in (command.value, *command.arguments, *values, *paths))


def substitute_item(command: CommandInfo, item: str, /, **parameters: str) -> CommandInfo:
    """Return the command with its placeholders replaced. In a shell command, the item is quoted.

    Nothing else needs quotes, because the command has passed `protect_values`.
    """
    values = {"": item, **parameters}
    command_item = quote(item) if command.shell else item
    return replace(
        command,
        value=substitute(command.value, {**values, "": command_item}),
        arguments=tuple(substitute(text, values) for text in command.arguments),
        environment=tuple((name, substitute(text, values)) for name, text in command.environment),
    )


def substitute_slurm_patterns(path: str, job: str, item: str, *, is_array: bool) -> str:
    """Return an output path with the patterns of `sbatch --output` replaced, such as `%A_%3a`."""
    job_id = f"{job}_{item}" if is_array else job
    values = {"%": "%", "A": job, "x": job, "a": item, "j": job_id}
    return _SLURM_PATTERN.sub(lambda found: values[found[2]].zfill(int(found[1] or 0)), path)
