"""Converts resources to the format that a Mesos client supports.

Mesos has two formats for reservations. Clients with RESERVATION_REFINEMENT read `reservations`, and
others read `role` and `reservation`. Trimast's own messages have both.
"""

from collections.abc import Collection, Iterable
from typing import Final

from trimast.protos.mesos.v1 import mesos_pb2

NEWEST: Final = frozenset({"MULTI_ROLE", "RESERVATION_REFINEMENT"})
"""The capabilities that clients of the operator API are assumed to have."""


def fit_resources(
    resources: Iterable[mesos_pb2.Resource], capabilities: Collection[str] = NEWEST, role: str = ""
) -> None:
    """Convert the messages in place for a client with these capabilities.

    Args:
        role: The role for `allocation_info`, or "" to leave that field unchanged.
    """
    is_multi_role = "MULTI_ROLE" in capabilities
    is_refined = "RESERVATION_REFINEMENT" in capabilities
    for resource in resources:
        if is_refined:
            resource.ClearField("role")
            resource.ClearField("reservation")
        else:
            resource.ClearField("reservations")
        if not is_multi_role:
            resource.ClearField("allocation_info")
        elif role:
            resource.allocation_info.role = role
