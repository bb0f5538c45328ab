"""Base of all commands about jobs."""

from typing import Final

from master.registry.command import Command

_INSTANCES_EACH: Final = 3
"""Starting or ending an instance takes about a third of a small command."""


class JobCommand(Command):
    """A command that changes jobs."""


def weight_of(instances: int) -> int:
    """Of a command that starts or ends so many instances."""
    return 1 + instances // _INSTANCES_EACH


def listed(numbers: tuple[int, ...]) -> str:
    return ", ".join(map(str, numbers))
