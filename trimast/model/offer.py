"""An offer: free resources of one agent, reserved for one framework until it answers."""

from typing import Final

from trimast.model.attributes import Attribute
from trimast.model.framework import DEFAULT_ROLE
from trimast.model.ids import AgentId, FrameworkId, OfferId
from trimast.model.resources import Resources
from trimast.model.value import Value

REFUSE_DEFAULT_MS: Final = 5_000
REFUSE_MAX_MS: Final = 365 * 24 * 60 * 60 * 1000


class Offer(Value):
    """Resources of one agent that are offered to one framework.

    Attributes:
        hostname, http_port, attributes: From the agent; the port is 0 without an HTTP server.
        ip_address: The agent's address as the masters see it; "" if unknown.
    """

    offer_id: OfferId
    framework_id: FrameworkId
    agent_id: AgentId
    resources: Resources
    hostname: str = ""
    http_port: int = 0
    attributes: tuple[Attribute, ...] = ()
    role: str = DEFAULT_ROLE
    ip_address: str = ""
