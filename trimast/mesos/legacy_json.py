"""Converts resources and parts of tasks to the JSON of the pre-v1 endpoints."""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Any

from trimast.mesos.codecs.containers import container_to_proto
from trimast.mesos.codecs.labels import discovery_to_proto
from trimast.mesos.facts import state_name
from trimast.mesos.json_writer import message_document
from trimast.mesos.listings import listed_health_check, user_named_by
from trimast.mesos.metrics import RESOURCES
from trimast.model.container import ContainerStatus
from trimast.model.framework import DEFAULT_ROLE
from trimast.model.resource_kind import Kind, kind_of, kinds_in, plain, selected
from trimast.model.resources import Resources, Span
from trimast.model.status_update import StatusUpdate
from trimast.model.task import TaskInfo


@lru_cache(maxsize=4096)
def flat_resources(resources: Resources) -> Mapping[str, float | str]:
    """Return scalars as numbers, and ranges and sets as strings.

    The result is cached, since most tasks request the same resources. Do not modify it.
    """
    document: dict[str, float | str] = dict.fromkeys(RESOURCES, 0.0)
    flat = plain(resources)
    document.update((name, milli / 1000) for name, milli in flat.scalars)
    document.update((name, _spans_text(spans)) for name, spans in flat.ranges)
    document.update((name, "{" + ", ".join(items) + "}") for name, items in flat.sets)
    return document


def reserved_by_role(resources: Resources) -> dict[str, Mapping[str, float | str]]:
    roles = {kind.role for kind in kinds_in(resources) if kind.role}
    return {
        role: flat_resources(selected(resources, lambda kind, role=role: kind.role == role))  # type: ignore[misc]
        for role in sorted(roles)
    }


def unreserved_resources(resources: Resources) -> Mapping[str, float | str]:
    return flat_resources(selected(resources, lambda kind: not kind.role))


def resource_documents(resources: Resources, role: str = "") -> list[dict[str, Any]]:
    """Return the resources in the format of the v1 API, allocated to `role` unless it is ""."""
    rows: list[dict[str, Any]] = []
    for text, milli in resources.scalars:
        rows.append(_row(kind_of(text), "SCALAR", "scalar", {"value": milli / 1000}))
    for text, spans in resources.ranges:
        ranges = {"range": [{"begin": first, "end": last} for first, last in spans]}
        rows.append(_row(kind_of(text), "RANGES", "ranges", ranges))
    for text, items in resources.sets:
        rows.append(_row(kind_of(text), "SET", "set", {"item": list(items)}))
    if role:
        for row in rows:
            row["allocation_info"] = {"role": role}
    return rows


def reserved_documents(resources: Resources) -> dict[str, list[dict[str, Any]]]:
    """Return the reserved resources by role."""
    documents: dict[str, list[dict[str, Any]]] = {}
    for row in resource_documents(resources):
        if row["role"] != DEFAULT_ROLE:
            documents.setdefault(row["role"], []).append(row)
    return documents


def _row(kind: Kind, shape: str, member: str, amount: dict[str, Any]) -> dict[str, Any]:
    row: dict[str, Any] = {"name": kind.name, "type": shape, member: amount}
    row["role"] = kind.role or DEFAULT_ROLE
    by = {"principal": kind.principal} if kind.principal else {}
    if kind.role:
        details: dict[str, Any] = dict(by)
        if kind.labels:
            details["labels"] = {"labels": labels_document(kind.labels)}
        row["reservation"] = details
        row["reservations"] = [{"type": "DYNAMIC", "role": kind.role, **details}]
    if kind.volume is not None:
        row["disk"] = {
            "persistence": {"id": kind.volume.persistence_id, **by},
            "volume": {"mode": "RW", "container_path": kind.volume.container_path},
        }
    return row


def _spans_text(spans: tuple[Span, ...]) -> str:
    return "[" + ", ".join(f"{first}-{last}" for first, last in spans) + "]"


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
    addresses: list[dict[str, str]] = []
    if address:
        protocol = "IPv6" if ":" in address else "IPv4"
        addresses.append({"protocol": protocol, "ip_address": address})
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
        document["limits"] = {name: _limit_to_json(milli) for name, milli in info.limits}
    if info.labels:
        document["labels"] = labels_document(info.labels)
    if info.discovery is not None:
        document["discovery"] = message_document(discovery_to_proto(info.discovery))
    if info.container is not None:
        document["container"] = message_document(container_to_proto(info.container))
    if info.health_check is not None:
        document["health_check"] = message_document(listed_health_check(info.health_check))
    return document


def _limit_to_json(milli: int | None) -> float | str:
    if milli is None:
        return "Infinity"
    return milli / 1000


def labels_document(labels: Iterable[tuple[str, str]]) -> list[dict[str, str]]:
    return [{"key": key, "value": value} for key, value in labels]
