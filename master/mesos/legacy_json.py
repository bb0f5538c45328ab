"""Converts agents, frameworks, tasks and roles to the JSON of the pre-v1 endpoints."""

from collections.abc import Iterable, Iterator
from typing import Any

from msgspec import Struct

from trimast.master.registry.records import AgentRecord, FrameworkRecord, FrameworkState, TaskRecord
from trimast.master.views.cluster.roles import (
    RolePorts,
    RoleRow,
    RoleShares,
    TasksByAgent,
    offers_by_agent,
    shares_of_offers,
    shares_of_tasks,
)
from trimast.master.views.registry_view import Groups, RegistryView, statuses_of
from trimast.mesos.facts import AGENT, AGENT_CAPABILITIES, state_name
from trimast.mesos.legacy_json import (
    description_document,
    flat_resources,
    labels_document,
    reserved_by_role,
    reserved_documents,
    resource_documents,
    status_document,
    unreserved_resources,
)
from trimast.mesos.listings import attributes_document
from trimast.model.framework import Offer
from trimast.model.ids import FrameworkId, TaskId
from trimast.model.resource_kind import selected
from trimast.model.resource_syntax import Quantities
from trimast.model.resources import Resources, total_of

LIMIT_DEFAULT = 100


class TaskQuery(Struct, frozen=True, kw_only=True):
    """The parameters of `/tasks`. A `limit` of None selects all tasks."""

    framework_id: FrameworkId | None = None
    task_id: TaskId | None = None
    limit: int | None = LIMIT_DEFAULT
    offset: int = 0
    oldest_first: bool = False


def selected_tasks(view: RegistryView, query: TaskQuery) -> list[TaskRecord]:
    found = [
        task
        for tasks in (view.completed_tasks, view.tasks)
        for task in tasks
        if (query.framework_id is None or task.framework_id == query.framework_id)
        and (query.task_id is None or task.info.task_id == query.task_id)
    ]
    found.sort(key=lambda task: (task.launched_at_ms, task.fence), reverse=not query.oldest_first)
    if query.limit is None:
        return found[query.offset :]
    return found[query.offset : query.offset + query.limit]


def task_documents(view: RegistryView, tasks: Iterable[TaskRecord]) -> Iterator[dict[str, Any]]:
    return (task_document(view, task) for task in tasks)


def task_document(view: RegistryView, task: TaskRecord) -> dict[str, Any]:
    info = task.info
    return {
        "id": info.task_id,
        "name": info.name,
        "framework_id": task.framework_id,
        "executor_id": info.executor.executor_id if info.executor is not None else "",
        "slave_id": info.agent_id,
        "state": state_name(view.state_of(task)),
        "resources": flat_resources(info.resources),
        "role": task.role,
        "statuses": list(map(status_document, statuses_of(task, view.agents.get(task.agent_id)))),
        **description_document(info),
    }


def executor_documents(tasks: Iterable[TaskRecord]) -> list[dict[str, Any]]:
    """Return the executors of these tasks, without duplicates."""
    found: dict[tuple[str, str], dict[str, Any]] = {}
    for task in tasks:
        executor = task.info.executor
        if executor is None or not task.holds_resources:
            continue
        key = (task.agent_id, executor.executor_id)
        if key not in found:
            found[key] = {
                "executor_id": executor.executor_id,
                "name": executor.name,
                "framework_id": task.framework_id,
                "slave_id": task.agent_id,
                # Every viewer may read this, and commands may contain secrets.
                "command": {"value": "", "argv": [], "uris": []},
                "resources": flat_resources(executor.resources),
                "role": task.role,
                "type": executor.kind.name,
            }
            if executor.labels:
                found[key]["labels"] = labels_document(executor.labels)
    return list(found.values())


def agent_documents(view: RegistryView) -> Iterator[dict[str, Any]]:
    offers = offers_by_agent(view)
    for agent in view.known_agents:
        offered = total_of(offer.resources for offer in offers.get(agent.agent_id, ()))
        yield _agent_document(view, agent, offered)


def full_agent_documents(view: RegistryView, tasks: TasksByAgent) -> Iterator[dict[str, Any]]:
    """Yield the agents, additionally with all resources in the format of the v1 API."""
    offers = offers_by_agent(view)
    for agent, document in zip(view.known_agents, agent_documents(view), strict=True):
        total = view.total_on(agent)
        yield {
            **document,
            "reserved_resources_full": reserved_documents(total),
            "unreserved_resources_full": resource_documents(
                selected(total, lambda kind: not kind.role)
            ),
            "used_resources_full": _resources_by_role(
                shares_of_tasks(tasks.get(agent.agent_id, ()))
            ),
            "offered_resources_full": _resources_by_role(
                shares_of_offers(offers.get(agent.agent_id, ()))
            ),
        }


def drain_document(view: RegistryView, agent: AgentRecord) -> dict[str, Any]:
    """Return the drain fields. A deactivated agent has none, since its tasks may finish."""
    if agent.drain is None or agent.drain.deadline_ms is None:
        return {}
    is_drained = view.used_on(agent).is_empty and agent.agent_id not in view.evacuating
    state = "DRAINED" if is_drained else "DRAINING"
    config: dict[str, Any] = {"mark_gone": False}
    if agent.drain.grace_max_ms is not None:
        config["max_grace_period"] = {"nanoseconds": agent.drain.grace_max_ms * 1_000_000}
    return {
        "drain_info": {"state": state, "config": config},
        "estimated_drain_start_time_seconds": (agent.drain.deadline_ms + agent.change_skew_ms)
        / 1000,
    }


def _agent_document(view: RegistryView, agent: AgentRecord, offered: Resources) -> dict[str, Any]:
    info = agent.info
    total = view.total_on(agent)
    document = {
        "id": agent.agent_id,
        "hostname": info.hostname,
        "port": info.http_port,
        "attributes": attributes_document(info.attributes),
        "pid": f"{AGENT}@{info.http_address}",
        "registered_time": agent.admitted_at_ms / 1000,
        "resources": flat_resources(total),
        "used_resources": flat_resources(view.used_on(agent)),
        "offered_resources": flat_resources(offered),
        "reserved_resources": reserved_by_role(total),
        "unreserved_resources": unreserved_resources(total),
        "active": agent.drain is None and agent.agent_id in view.linked,
        "deactivated": agent.drain is not None,
        "version": info.version,
        "capabilities": AGENT_CAPABILITIES,
        **drain_document(view, agent),
    }
    if agent.changed_at_ms != agent.admitted_at_ms:
        document["reregistered_time"] = agent.changed_at_ms / 1000
    return document


def _resources_by_role(shares: RoleShares) -> list[dict[str, Any]]:
    return [row for role, amount in shares.items() for row in resource_documents(amount, role)]


def framework_documents(
    view: RegistryView, groups: Groups, frameworks: Iterable[FrameworkRecord]
) -> Iterator[dict[str, Any]]:
    return (_framework_document(view, groups, framework) for framework in frameworks)


def _framework_document(
    view: RegistryView, groups: Groups, framework: FrameworkRecord
) -> dict[str, Any]:
    framework_id = framework.framework_id
    offers = groups.offers.get(framework_id, [])
    active = groups.active.get(framework_id, [])
    unreachable = groups.unreachable.get(framework_id, [])
    completed = groups.completed.get(framework_id, [])
    used = total_of(shares_of_tasks(active).values())
    return {
        **_fields(view, framework, used, offers),
        "tasks": task_documents(view, active),
        "unreachable_tasks": task_documents(view, unreachable),
        "completed_tasks": task_documents(view, completed),
        "executors": iter(executor_documents(active)),
        "offers": map(offer_document, offers),
    }


def is_connected(view: RegistryView, framework: FrameworkRecord) -> bool:
    return framework.framework_id in view.subscribed


def is_recovered(view: RegistryView, framework: FrameworkRecord) -> bool:
    """Return whether the framework registered with an earlier leader and has not reconnected."""
    return framework.state is FrameworkState.ACTIVE and not is_connected(view, framework)


def offer_document(offer: Offer) -> dict[str, Any]:
    return {
        "id": offer.offer_id,
        "framework_id": offer.framework_id,
        "slave_id": offer.agent_id,
        "allocation_info": {"role": offer.role},
        "resources": flat_resources(offer.resources),
    }


def _fields(
    view: RegistryView, framework: FrameworkRecord, used: Resources, offers: list[Offer]
) -> dict[str, Any]:
    info = framework.info
    offered = total_of(shares_of_offers(offers).values())
    is_removed = framework.state is FrameworkState.REMOVED
    connected = not is_removed and is_connected(view, framework)
    fields: dict[str, Any] = {
        "id": framework.framework_id,
        "name": info.name,
        "used_resources": flat_resources(used),
        "offered_resources": flat_resources(offered),
        "resources": flat_resources(used + offered),
        "capabilities": sorted(info.capabilities),
        "hostname": info.hostname,
        "webui_url": info.webui_url,
        "active": connected,
        "connected": connected,
        "recovered": is_recovered(view, framework),
        "user": info.user,
        "failover_timeout": info.failover_timeout_ms / 1000,
        "checkpoint": info.checkpoint,
        "registered_time": framework.admitted_at_ms / 1000,
        "offer_constraints": {},
        "unregistered_time": 0.0,
    }
    if is_removed:
        fields["unregistered_time"] = framework.changed_at_ms / 1000
    if framework.subscription > 1 and not is_removed:
        fields["reregistered_time"] = framework.changed_at_ms / 1000
    if info.principal:
        fields["principal"] = info.principal
    if "MULTI_ROLE" in info.capabilities:
        fields["roles"] = info.roles
    else:
        fields["role"] = info.roles[0]
    if info.labels:
        fields["labels"] = labels_document(info.labels)
    return fields


def role_document(row: RoleRow, ports: RolePorts) -> dict[str, Any]:
    """Return a role as in Mesos, with the additional fields `set_by` and `waiting_jobs`."""
    settings = row.settings
    used = ports.used[settings.name]
    offered = ports.offered[settings.name]
    return {
        "name": settings.name,
        "weight": settings.weight_milli / 1000,
        "quota": {
            "role": settings.name,
            "guarantee": _quota_amounts(settings.guarantee),
            "limit": _quota_amounts(settings.limit),
            "consumed": _amounts(row.consumed, used + ports.idle[settings.name]),
        },
        "resources": _amounts(row.allocated + row.offered, used + offered),
        "allocated": _amounts(row.allocated, used),
        "offered": _amounts(row.offered, offered),
        "reserved": _amounts(row.reserved, ports.reserved[settings.name]),
        "frameworks": row.frameworks,
        "set_by": settings.set_by,
        "waiting_jobs": row.waiting_jobs,
    }


def _amounts(amount: Resources, ports: int) -> dict[str, float]:
    amounts = {name: milli / 1000 for name, milli in amount.scalars}
    if ports:
        amounts["ports"] = float(ports)
    return amounts


def _quota_amounts(amounts: Quantities) -> dict[str, float]:
    return {amount.name: amount.milli / 1000 for amount in amounts.each}
