"""Sums the usage of tasks and executors by role, including non-scalar resources."""

from collections import Counter
from collections.abc import Generator, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from master.registry.records import AgentExecutorKey, TaskRecord
from master.registry.state import RegistryState
from master.views.grouping import STEP
from master.views.registry_view import RegistryView
from trimast.model.framework import ancestor_roles
from trimast.model.ids import AgentId
from trimast.model.offer import Offer
from trimast.model.resource_kind import kind_of
from trimast.model.resources import Resources, total_of, total_scalars

RoleShares = Mapping[str, Resources]
TasksByAgent = Mapping[AgentId, list[TaskRecord]]


def shares_of_tasks(
    registry: RegistryState | RegistryView, tasks: Iterable[TaskRecord]
) -> RoleShares:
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
        if number % STEP == 0:
            yield ""
    return found


def offers_by_agent(view: RegistryView) -> Mapping[AgentId, list[Offer]]:
    found: dict[AgentId, list[Offer]] = {}
    for offer in view.offers:
        found.setdefault(offer.agent_id, []).append(offer)
    return found


@dataclass(slots=True)
class RolePorts:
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
    ports, reserved_in_use = RolePorts(), Counter[str]()
    executors: set[AgentExecutorKey] = set()
    for number, task in enumerate(view.tasks, 1):
        for held in _held_by(task, executors):
            if held.ranges:
                _count_ports(ports.used, held, task.role)
                _count_ports(reserved_in_use, held)
        if number % STEP == 0:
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
        owner = role or kind_of(name).role
        for each in (owner, *ancestor_roles(owner)) if owner else ():
            ports[each] += sum(last - first + 1 for first, last in spans)


def _held_by(task: TaskRecord, counted: set[AgentExecutorKey]) -> tuple[Resources, ...]:
    """Return the task's resources, and its executor's unless it is in `counted`.

    The executor is then added to `counted`.
    """
    if not task.holds_resources:
        return ()
    key, executor = task.executor_key, task.info.executor
    if key is None or executor is None or key in counted:
        return (task.info.resources,)
    counted.add(key)
    return task.info.resources, executor.resources


def _sum(count: Counter[Resources]) -> Resources:
    """Sum resources by their counts, which is fast because most tasks are identical."""
    scalars = total_scalars(Resources(each.scalars).times(n) for each, n in count.items())
    others = total_of(Resources((), each.ranges, each.sets) for each in count)
    return Resources(scalars.scalars, others.ranges, others.sets)
