"""Views of roles: the role tree and the resources in use."""

from collections import Counter
from collections.abc import Generator, Iterable, Mapping
from typing import Any

from msgspec import Struct, field

from trimast.master.leader.state import LeaderState
from trimast.master.registry.records import AgentExecutorKey, Participant, RoleRecord, TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.master.views.registry_view import BATCH_SIZE, RegistryView
from trimast.model.framework import Offer, ancestor_roles
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.ports import PORTS
from trimast.model.resource_kind import kind_of, reserved_amounts
from trimast.model.resources import NOTHING, Resources, total_of, total_scalars
from trimast.model.task_lifecycle import TaskState


class RoleRow(Struct):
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
    for role, size_mib in registry.volume_mib.items():
        disk = Resources.of({"disk": size_mib * 1000})
        for row in rows.path(role):
            row.reserved += disk
            row.idle += disk
    for role, number in registry.jobs.census.wanting_in.items():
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
    if leader is None:
        return used
    for account in leader.ledger.accounts.touched():
        for (holder, _job), lost in account.lost.items():
            # The tasks may have terminated without the leader having handled it yet.
            before = used.get(holder, NOTHING)
            used[holder] = before - before.common(lost)
    return used


def _offered(leader: LeaderState | None) -> Mapping[str, list[Resources]]:
    """Return the offered resources by role."""
    if leader is None:
        return {}
    found: dict[str, list[Resources]] = {}
    for opened in leader.ledger.open_offers.values():
        found.setdefault(opened.offer.role, []).append(opened.offer.resources)
    return found


RoleShares = Mapping[str, Resources]
TasksByAgent = Mapping[AgentId, list[TaskRecord]]


def shares_of_tasks(tasks: Iterable[TaskRecord]) -> RoleShares:
    """Return the usage by role. Each executor counts once, and terminated tasks do not count."""
    counts: dict[str, Counter[Resources]] = {}
    executors: set[AgentExecutorKey] = set()
    for task in tasks:
        for held in _held_by(task, executors):
            counts.setdefault(task.role, Counter())[held] += 1
    return {role: _sum(count) for role, count in counts.items()}


def shares_of_offers(offers: Iterable[Offer]) -> RoleShares:
    counts: dict[str, Counter[Resources]] = {}
    for offer in offers:
        counts.setdefault(offer.role, Counter())[offer.resources] += 1
    return {role: _sum(count) for role, count in counts.items()}


def tasks_by_agent(view: RegistryView) -> Generator[Any, None, TasksByAgent]:
    """Group tasks by agent. Yield "" periodically to let other work run."""
    found: dict[AgentId, list[TaskRecord]] = {}
    for number, task in enumerate(view.tasks, 1):
        found.setdefault(task.agent_id, []).append(task)
        if number % BATCH_SIZE == 0:
            yield ""
    return found


def offers_by_agent(view: RegistryView) -> Mapping[AgentId, list[Offer]]:
    found: dict[AgentId, list[Offer]] = {}
    for offer in view.offers:
        found.setdefault(offer.agent_id, []).append(offer)
    return found


class RolePorts(Struct):
    """Port counts by role. Each role includes its descendants.

    Attributes:
        used: The ports that tasks and executors use.
        idle: The part of `reserved` that is not in use.
    """

    used: Counter[str] = field(default_factory=Counter)
    offered: Counter[str] = field(default_factory=Counter)
    reserved: Counter[str] = field(default_factory=Counter)
    idle: Counter[str] = field(default_factory=Counter)


def ports_by_role(view: RegistryView) -> Generator[Any, None, RolePorts]:
    """Count ports by role. Yield "" periodically to let other work run."""
    ports = RolePorts()
    reserved_in_use = Counter[str]()
    executors: set[AgentExecutorKey] = set()
    for number, task in enumerate(view.tasks, 1):
        for held in _held_by(task, executors):
            if held.ranges:
                _count_ports(reserved_in_use, held)
                # As with scalars, a task and its replacement must not both count.
                if view.state_of(task) is not TaskState.UNREACHABLE:
                    _count_ports(ports.used, held, task.role)
        if number % BATCH_SIZE == 0:
            yield ""
    for offer in view.offers:
        _count_ports(ports.offered, offer.resources, offer.role)
    for reserved in view.reserved.values():
        _count_ports(ports.reserved, reserved)
    ports.idle = ports.reserved - reserved_in_use
    return ports


def _count_ports(ports: Counter[str], resources: Resources, role: str = "") -> None:
    """Add the ports to `role` or, if it is "", to the role that each is reserved for."""
    for name, spans in resources.ranges:
        kind = kind_of(name)
        owner = role or kind.role
        if kind.name != PORTS or not owner:
            continue
        for charged_role in (owner, *ancestor_roles(owner)):
            ports[charged_role] += sum(last - first + 1 for first, last in spans)


def _held_by(task: TaskRecord, counted: set[AgentExecutorKey]) -> tuple[Resources, ...]:
    """Return the task's resources, and its executor's unless it is in `counted`.

    The executor is then added to `counted`.
    """
    if not task.holds_resources:
        return ()
    key = task.executor_key
    executor = task.info.executor
    if key is None or executor is None or key in counted:
        return (task.info.resources,)
    counted.add(key)
    return task.info.resources, executor.resources


def _sum(count: Counter[Resources]) -> Resources:
    """Sum resources by their counts, which is fast because most tasks are identical."""
    scalars = total_scalars(Resources(shape.scalars).times(n) for shape, n in count.items())
    others = total_of(Resources((), shape.ranges, shape.sets) for shape in count)
    return Resources(scalars.scalars, others.ranges, others.sets)
