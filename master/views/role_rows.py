"""Rows for listings of the role tree, with settings and usage."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

from master.leader.state import LeaderState
from master.registry.jobs.state import JobsState
from master.registry.records import Participant, RoleRecord
from master.registry.state import RegistryState
from trimast.model.framework import ancestor_roles
from trimast.model.ids import FrameworkId
from trimast.model.resource_kind import reserved_amounts
from trimast.model.resources import NOTHING, Resources, total_scalars


@dataclass(slots=True)
class RoleRow:
    """One role. Its amounts and waiting jobs include those of its descendants.

    Attributes:
        allocated: The resources that tasks and executors hold, reserved or not. Only followers
            include unreachable agents.
        offered: The offered resources. This is empty on followers.
        reserved: The reserved resources, whether used or not.
        idle: The part of `reserved` that no task uses.
        frameworks: The frameworks that subscribed with exactly this role.
        all_frameworks: The frameworks of this role and its descendants.
        waiting_jobs: The number of jobs with instances that wait to start.
    """

    settings: RoleRecord
    allocated: Resources = NOTHING
    offered: Resources = NOTHING
    reserved: Resources = NOTHING
    idle: Resources = NOTHING
    frameworks: list[FrameworkId] = field(default_factory=list)
    all_frameworks: set[FrameworkId] = field(default_factory=set)
    waiting_jobs: int = 0

    @property
    def consumed(self) -> Resources:
        """The resources that count toward the role's limit, excluding offers."""
        return self.allocated + self.idle


def role_rows(registry: RegistryState, leader: LeaderState | None) -> list[RoleRow]:
    """Return all roles that are configured or in use, parents first.

    This does not scan tasks, of which there may be a million.

    Args:
        leader: None on followers.
    """
    rows = _Rows(registry.roles)
    for framework in registry.frameworks.values():
        for name in framework.info.roles:
            rows.path(name)[0].frameworks.append(framework.framework_id)
            for row in rows.path(name):
                row.all_frameworks.add(framework.framework_id)
    for holder, amount in _used(registry, leader).items():
        for row in rows.path(holder.role):
            row.allocated += amount
    for role, offers in _offered(leader).items():
        offered = total_scalars(offers).amounts
        for row in rows.path(role):
            row.offered += offered
    in_use = dict(reserved_amounts(total_scalars(map(registry.used_on, registry.reserved))))
    for role, reserved in reserved_amounts(total_scalars(registry.reserved.values())):
        idle = reserved - reserved.common(in_use.get(role, NOTHING))
        for row in rows.path(role):
            row.reserved += reserved
            row.idle += idle
    for role, number in _waiting_jobs(registry.jobs).items():
        for row in rows.path(role):
            row.waiting_jobs += number
    return rows.sorted()


class _Rows:
    def __init__(self, settings: Mapping[str, RoleRecord]) -> None:
        self._settings = settings
        self._rows: dict[str, RoleRow] = {}
        self._paths: dict[str, tuple[RoleRow, ...]] = {}
        for name in settings:
            self.path(name)

    def path(self, name: str) -> tuple[RoleRow, ...]:
        """Return the rows of this role and its ancestors."""
        path = self._paths.get(name)
        if path is None:
            path = tuple(map(self._row, (name, *ancestor_roles(name))))
            self._paths[name] = path
        return path

    def _row(self, name: str) -> RoleRow:
        if name not in self._rows:
            self._rows[name] = RoleRow(self._settings.get(name, RoleRecord(name)))
        return self._rows[name]

    def sorted(self) -> list[RoleRow]:
        return [self._rows[name] for name in sorted(self._rows, key=lambda name: name.split("/"))]


def _used(registry: RegistryState, leader: LeaderState | None) -> Mapping[Participant, Resources]:
    """Return each participant's usage. Only the leader can exclude unreachable tasks."""
    used = {
        Participant(framework_id, role): amount
        for framework_id, held in registry.held.items()
        for role, amount in held.items()
    }
    for account in leader.ledger.accounts.values() if leader is not None else ():
        for holder, lost in account.lost.items() if account.lost else ():
            # The tasks may have terminated without the leader having handled it yet.
            used[holder] = (before := used.get(holder, NOTHING)) - before.common(lost)
    return used


def _offered(leader: LeaderState | None) -> Mapping[str, list[Resources]]:
    """Return the offered resources by role."""
    found: dict[str, list[Resources]] = {}
    for opened in leader.ledger.open_offers.values() if leader is not None else ():
        found.setdefault(opened.offer.role, []).append(opened.offer.resources)
    return found


def _waiting_jobs(jobs: JobsState) -> Mapping[str, int]:
    return Counter(
        job.info.role
        for name, job in jobs.records.items()
        if name not in jobs.ended and (name in jobs.waiting or job.unstarted)
    )
