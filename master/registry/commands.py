"""The list of all command classes, collected from the modules that define them."""

from typing import Any, Final, TypeGuard

from trimast.master.registry import (
    agents,
    auth,
    autopilot,
    backups,
    epochs,
    failovers,
    frameworks,
    lockout,
    logins,
    maintenance,
    policy,
    pools,
    requests,
    reservations,
    roles,
    secrets,
    tasks,
    versions,
)
from trimast.master.registry.checkpoints import copies
from trimast.master.registry.command import Command
from trimast.master.registry.jobs import (
    cron,
    eviction,
    handover,
    lost_results,
    progress,
    reports,
    retries,
    starts,
    submission,
    surges,
    survivors,
    volume_commands,
)

_SUBJECTS: Final = (
    *(epochs, agents, frameworks, tasks, reservations, roles, maintenance, pools, backups),
    *(submission, starts, reports, surges, cron, auth, logins, secrets, failovers, versions),
    eviction,
    handover,
    lost_results,
    progress,
    requests,
    survivors,
    volume_commands,
    lockout,
    autopilot,
    retries,
    copies,
    policy,
)


def _is_command(value: Any) -> TypeGuard[type[Command]]:
    is_abstract = value is auth.AccessCommand
    return isinstance(value, type) and issubclass(value, Command) and not is_abstract


COMMANDS: Final = tuple(
    member
    for subject in _SUBJECTS
    for member in vars(subject).values()
    if _is_command(member) and member.__module__ == subject.__name__
)
