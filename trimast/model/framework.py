"""A framework, and the offers that it receives."""

from collections.abc import Iterator
from typing import Final

from trimast.model.attributes import Attribute
from trimast.model.ids import AgentId, FrameworkId, OfferId
from trimast.model.resources import Resources
from trimast.model.value import Value

DEFAULT_ROLE = "*"
ROLE_CHARS_MAX = 255
"""Roles are labels of metrics, and names of reserved resources contain them."""
ROLE_SETTINGS: Final = {"weight": "1", "limit": "none", "guarantee": "none"}
"""The default settings of a role."""
FRAMEWORK_REMOVED_MESSAGE: Final = "Framework has been removed"
"""The error of Mesos for a removed framework. Clients recognize the removal by this text."""


class FrameworkInfo(Value):
    """A framework's description of itself, sent when it subscribes.

    Attributes:
        user: runs its tasks, unless a task's command names another; "" is the agent's user.
        failover_timeout_ms: how long it may be disconnected before its tasks are killed.
        roles: it gets offers for each of them.
        capabilities: names as in `mesos.v1.FrameworkInfo.Capability.Type`.
    """

    name: str
    user: str = ""
    failover_timeout_ms: int = 0
    checkpoint: bool = False
    roles: tuple[str, ...] = (DEFAULT_ROLE,)
    capabilities: frozenset[str] = frozenset()
    principal: str = ""
    hostname: str = ""
    webui_url: str = ""
    labels: tuple[tuple[str, str], ...] = ()

    @property
    def is_partition_aware(self) -> bool:
        return "PARTITION_AWARE" in self.capabilities


def ancestor_roles(role: str) -> Iterator[str]:
    """Yield the ancestors of a role: `a/b` and `a` for `a/b/c`."""
    while "/" in role:
        role = role.rpartition("/")[0]
        yield role


def validate_role(role: str) -> str | None:
    """Return an error if `role` is not a valid role name by the rules of Mesos, or None.

    Callers that accept new roles also compare the length with `ROLE_CHARS_MAX`.
    """
    if role == DEFAULT_ROLE:
        return None
    if not role or any(char.isspace() or char == "\b" for char in role):
        return "must not be empty or contain white space"
    for part in role.split("/"):
        if part in {"", ".", "..", "*"} or part.startswith("-"):
            return "has a part that is empty, '.', '..', '*' or begins with '-'"
    return None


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


def is_within_role(role: str, ancestor: str) -> bool:
    """Return whether a role is `ancestor` or one of its descendants."""
    return f"{role}/".startswith(f"{ancestor}/")
