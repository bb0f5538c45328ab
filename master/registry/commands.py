"""The list of all command classes, collected from the modules that define them."""

from typing import Any, Final, TypeGuard

from trimast.master.registry import epochs, requests, versions
from trimast.master.registry.access import auth, handover, logins, sign_on
from trimast.master.registry.checkpoints import copies, rounds, spare_copies
from trimast.master.registry.cluster import (
    agent_rules,
    agents,
    autopilot,
    backups,
    drills,
    failovers,
    lockout,
    maintenance,
    policy,
    pools,
    roles,
)
from trimast.master.registry.command import Command
from trimast.master.registry.frameworks import registration as frameworks
from trimast.master.registry.frameworks import reservations, tasks
from trimast.master.registry.job_commands import (
    cron,
    lost_results,
    notifications,
    reports,
    retries,
    rewinds,
    starts,
    submission,
    time_limits,
    volume_commands,
)
from trimast.master.registry.jobs import secrets
from trimast.master.registry.results import eviction, fetched, holders
from trimast.master.registry.services import progress, surges, survivors

_SUBJECTS: Final = (
    *(epochs, agents, frameworks, tasks, reservations, roles, maintenance, pools, backups),
    *(submission, starts, reports, surges, cron, auth, logins, secrets, failovers, versions),
    eviction,
    fetched,
    handover,
    holders,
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
    agent_rules,
    drills,
    rewinds,
    rounds,
    spare_copies,
    sign_on,
    time_limits,
    notifications,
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
