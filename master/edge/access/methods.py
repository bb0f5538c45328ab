"""The permission that each gRPC method requires.

A method that is not listed here is denied to everybody, and fails a test. This module decides who
may call a method at all. `permissions.py` decides which objects a call may change.
"""

from collections.abc import Mapping
from typing import Final

from trimast.edge.access.principal import Principal
from trimast.model.access import Verb
from trimast.model.identity import IdentityKind

_CLUSTER: Final = "/trimast.v1.Cluster/"
_JOBS: Final = "/trimast.v1.Jobs/"
_FRAMEWORKS: Final = "/trimast.v1.SchedulerLink/"
_ACCESS: Final = "/trimast.v1.Access/"

FOR_ALL: Final = frozenset({_CLUSTER + "GetLeader", _CLUSTER + "WatchLeader"})
"""Methods that everybody may call, including agents, which have no permissions."""
FOR_AGENTS: Final = frozenset({"/trimast.v1.AgentLink/Connect"})
_CONTENT: Final = "/trimast.v1.Content/"
FOR_MACHINES: Final = frozenset({_CONTENT + "Get"})
"""Methods for agents and masters. Requesting a file requires knowing its hash."""

VERBS: Final[Mapping[str, Verb]] = {
    **dict.fromkeys(
        (
            _CLUSTER + "ListAgents",
            _CLUSTER + "ListFrameworks",
            _CLUSTER + "ListTasks",
            _CLUSTER + "ListOffers",
            _CLUSTER + "ListUsage",
            _CLUSTER + "ListMembers",
            _CLUSTER + "ExplainFramework",
            _JOBS + "List",
            _JOBS + "Show",
            _JOBS + "Explain",
            _JOBS + "ListRoles",
        ),
        Verb.VIEW,
    ),
    _JOBS + "Submit": Verb.RUN,
    _CONTENT + "Put": Verb.RUN,
    _FRAMEWORKS + "Subscribe": Verb.RUN,
    _FRAMEWORKS + "SubscribeBatched": Verb.RUN,
    _CLUSTER + "Teardown": Verb.CONTROL,
    _CLUSTER + "KillTask": Verb.CONTROL,
    _CLUSTER + "PauseTask": Verb.CONTROL,
    _JOBS + "Order": Verb.CONTROL,
    _JOBS + "Move": Verb.CONTROL,
    _JOBS + "Drain": Verb.OPERATE,
    _JOBS + "RemoveAgent": Verb.OPERATE,
    _JOBS + "TrustAgent": Verb.OPERATE,
    _CLUSTER + "ConfirmQuorum": Verb.OPERATE,
    _CLUSTER + "TransferLeadership": Verb.OPERATE,
    _CLUSTER + "ChangeMembers": Verb.OPERATE,
    _ACCESS + "Audit": Verb.OPERATE,
    _ACCESS + "CheckAudit": Verb.OPERATE,
    _ACCESS + "Show": Verb.ADMIN,
    _ACCESS + "Change": Verb.ADMIN,
    _JOBS + "SetRole": Verb.ADMIN,
    _CLUSTER + "Backup": Verb.ADMIN,
}


def validate_method_access(method: str, principal: Principal) -> str | None:
    """Return why the principal may not call a method, or None if it may.

    Args:
        method: The full method name, such as /trimast.v1.Cluster/GetLeader.
    """
    if method in FOR_ALL:
        return None
    if method in FOR_AGENTS:
        if principal.kind in {None, IdentityKind.AGENT}:
            return None
        return f"{principal.kind} {principal.name} is not an agent"
    if method in FOR_MACHINES:
        if principal.kind is not IdentityKind.USER:
            return None
        return f"{principal.name} is not an agent or master"
    verb = VERBS.get(method)
    return (
        "no permission allows this method"
        if verb is None
        else principal.validate_any_permission(verb)
    )
