"""Converts agents to the JSON of the endpoints before the v1 API."""

from collections.abc import Iterator
from typing import Any

from master.registry.records import AgentRecord
from master.views.registry_view import RegistryView
from master.views.role_shares import (
    RoleShares,
    TasksByAgent,
    offers_by_agent,
    shares_of_offers,
    shares_of_tasks,
)
from trimast.edge.mesos.attribute_types import attributes_document
from trimast.edge.mesos.facts import AGENT, AGENT_CAPABILITIES
from trimast.edge.mesos.flat_resources import (
    flat_resources,
    reserved_by_role,
    reserved_documents,
    resource_documents,
    unreserved_resources,
)
from trimast.model.resource_kind import selected
from trimast.model.resources import Resources, total_of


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
                shares_of_tasks(view, tasks.get(agent.agent_id, ()))
            ),
            "offered_resources_full": _resources_by_role(
                shares_of_offers(offers.get(agent.agent_id, ()))
            ),
        }


def drain_document(view: RegistryView, agent: AgentRecord) -> dict[str, Any]:
    """Return the drain fields. A deactivated agent has none, since its tasks may finish."""
    if agent.drain is None or agent.drain.deadline_ms is None:
        return {}
    state = "DRAINED" if view.used_on(agent).is_empty else "DRAINING"
    return {
        "drain_info": {"state": state, "config": {"mark_gone": False}},
        "estimated_drain_start_time_seconds": agent.drain.deadline_ms / 1000,
    }


def _agent_document(view: RegistryView, agent: AgentRecord, offered: Resources) -> dict[str, Any]:
    info = agent.info
    total = view.total_on(agent)
    document = {
        "id": agent.agent_id,
        "hostname": info.hostname,
        "port": info.http_port,
        "attributes": attributes_document(info.attributes),
        "pid": f"{AGENT}@{info.hostname}:{info.http_port}",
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
