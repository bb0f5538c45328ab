"""Base of all commands about jobs."""

from typing import Final

from master.registry.command import Command

_INSTANCES_EACH: Final = 3
"""Starting or finishing an instance costs about a third as much as a small command."""


class JobCommand(Command):
    """A command that changes jobs."""


def weight_of(instances: int) -> int:
    """Return the weight of a command that starts or finishes this many instances."""
    return 1 + instances // _INSTANCES_EACH


def format_numbers(numbers: tuple[int, ...]) -> str:
    return ", ".join(map(str, numbers))
