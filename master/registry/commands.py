"""The list of all command classes, collected from the modules that define them."""

from typing import Any, Final, TypeGuard

from master.registry import (
    agents,
    epochs,
    failovers,
    frameworks,
    internal_errors,
    launches,
    maintenance,
    operations,
    reservations,
    roles,
    tasks,
    versions,
)
from master.registry.access import authority, identities
from master.registry.access import command as access_command
from master.registry.command import Command
from master.registry.jobs import (
    lining_up,
    reporting,
    schedules,
    starting,
    stopping,
    submitting,
    updating,
)

_SUBJECTS: Final = (
    *(epochs, agents, frameworks, launches, tasks, reservations, operations, roles),
    maintenance,
    *(submitting, starting, lining_up, reporting, stopping, updating, schedules),
    *(authority, identities, access_command, failovers, internal_errors, versions),
)


def _is_command(value: Any) -> TypeGuard[type[Command]]:
    is_abstract = value is access_command.AccessCommand
    return isinstance(value, type) and issubclass(value, Command) and not is_abstract


COMMANDS: Final = tuple(
    each
    for subject in _SUBJECTS
    for each in vars(subject).values()
    if _is_command(each) and each.__module__ == subject.__name__
)
