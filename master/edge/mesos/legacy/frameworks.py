"""Converts frameworks to the JSON of the endpoints before the v1 API."""

from collections.abc import Iterable, Iterator
from typing import Any

from master.edge.mesos.legacy.tasks import executor_documents, task_documents
from master.registry.records import FrameworkRecord, FrameworkState
from master.views.grouping import Groups
from master.views.registry_view import RegistryView
from master.views.role_shares import shares_of_offers, shares_of_tasks
from trimast.edge.mesos.flat_resources import flat_resources
from trimast.edge.mesos.task_documents import labels_document
from trimast.model.offer import Offer
from trimast.model.resources import Resources, total_of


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
    used = total_of(shares_of_tasks(view, active).values())
    return {
        **_fields(view, framework, used, offers),
        "tasks": task_documents(view, active),
        "unreachable_tasks": task_documents(view, unreachable),
        "completed_tasks": task_documents(view, completed),
        "executors": iter(executor_documents(view, active)),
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
    is_over = framework.state is FrameworkState.REMOVED
    connected = not is_over and is_connected(view, framework)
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
        "unregistered_time": framework.changed_at_ms / 1000 if is_over else 0.0,
    }
    if framework.subscription > 1 and not is_over:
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
