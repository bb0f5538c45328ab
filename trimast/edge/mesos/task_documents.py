"""Converts parts of tasks to the JSON of the endpoints before the v1 API."""

from collections.abc import Iterable
from typing import Any

from trimast.edge.mesos.facts import state_name
from trimast.edge.mesos.json_writing import message_document
from trimast.edge.mesos.listed import listed_health_check, user_named_by
from trimast.edge.wire.container_codec import container_to_proto
from trimast.edge.wire.discovery_codec import discovery_to_proto
from trimast.model.container_status import ContainerStatus
from trimast.model.status_update import StatusUpdate
from trimast.model.task import TaskInfo


def status_document(update: StatusUpdate) -> dict[str, Any]:
    document: dict[str, Any] = {
        "state": state_name(update.state),
        "timestamp": update.timestamp_ms / 1000,
    }
    if update.labels:
        document["labels"] = labels_document(update.labels)
    if update.container is not None:
        document["container_status"] = container_status_document(update.container)
    if update.healthy is not None:
        document["healthy"] = update.healthy
    return document


def container_status_document(status: ContainerStatus) -> dict[str, Any]:
    address = status.ip_address
    protocol = "IPv6" if ":" in address else "IPv4"
    addresses = [{"protocol": protocol, "ip_address": address}] if address else []
    return {
        "container_id": {"value": status.container_id},
        "network_infos": [{"ip_addresses": addresses}],
    }


def description_document(info: TaskInfo) -> dict[str, Any]:
    """Return the parts of a task's description that viewers may read."""
    document: dict[str, Any] = {}
    if user := user_named_by(info):
        document["user"] = user
    if info.limits:
        document["limits"] = {
            name: "Infinity" if milli is None else milli / 1000 for name, milli in info.limits
        }
    if info.labels:
        document["labels"] = labels_document(info.labels)
    if info.discovery is not None:
        document["discovery"] = message_document(discovery_to_proto(info.discovery))
    if info.container is not None:
        document["container"] = message_document(container_to_proto(info.container))
    if info.health_check is not None:
        document["health_check"] = message_document(listed_health_check(info.health_check))
    return document


def labels_document(labels: Iterable[tuple[str, str]]) -> list[dict[str, str]]:
    return [{"key": key, "value": value} for key, value in labels]
