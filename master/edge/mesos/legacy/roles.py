"""Converts roles to the JSON of `/roles`."""

from typing import Any

from master.views.role_rows import RoleRow
from master.views.role_shares import RolePorts
from trimast.model.quantities import Quantities
from trimast.model.resources import Resources


def role_document(row: RoleRow, ports: RolePorts) -> dict[str, Any]:
    """Return a role as in Mesos, with the additional fields `set_by` and `waiting_jobs`."""
    settings = row.settings
    used, offered = ports.used[settings.name], ports.offered[settings.name]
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
    return {**amounts, "ports": float(ports)} if ports else amounts


def _quota_amounts(amounts: Quantities) -> dict[str, float]:
    return {one.name: one.milli / 1000 for one in amounts.each}
