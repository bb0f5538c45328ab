"""Resources in the format that a Mesos client knows.

Mesos has two formats for reservations. Clients with RESERVATION_REFINEMENT find them in
`reservations`, and others in `role` and `reservation`. Our own messages have both.
"""

from collections.abc import Collection, Iterable
from typing import Final

from protos.mesos.v1 import mesos_pb2

NEWEST: Final = frozenset({"MULTI_ROLE", "RESERVATION_REFINEMENT"})
"""Capabilities of operators' clients."""


def fit_resources(
    resources: Iterable[mesos_pb2.Resource], capabilities: Collection[str] = NEWEST, role: str = ""
) -> None:
    """Change the messages to what a client with these capabilities knows.

    Args:
        role: written to `allocation_info`; "" leaves that as it is.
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
