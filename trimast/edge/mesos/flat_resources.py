"""Resources in the JSON of the endpoints before the v1 API: flat, or one object for each kind."""

from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from trimast.edge.mesos.metrics import RESOURCES
from trimast.edge.mesos.task_documents import labels_document
from trimast.model.framework import DEFAULT_ROLE
from trimast.model.resource_kind import Kind, kind_of, kinds_in, plain, selected
from trimast.model.resources import Resources, Span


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
    for row in rows if role else ():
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
