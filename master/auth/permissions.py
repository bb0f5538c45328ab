"""The permission that each gRPC method, HTTP route and framework call requires."""

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from trimast.auth.access_log import record_refused
from trimast.auth.principal import Principal, current_principal
from trimast.master.leader.effects import CloseFrameworkStream
from trimast.master.leader.events import FrameworkSubscribed, LeaderEvent
from trimast.model.access import Verb
from trimast.model.identity import IdentityKind
from trimast.model.status import RECENT_LOG_PATH
from trimast.net.server.http_guard import Routes

# The permission that each gRPC method requires.
#
# A method that is not listed here is denied to everybody, and fails a test. This mapping decides
# who may call a method at all. `validate_event_access` decides which objects a call may change.

_CLUSTER: Final = "/trimast.v1.Cluster/"
_FRAMEWORKS: Final = "/trimast.v1.SchedulerLink/"

FOR_ALL: Final = frozenset({_CLUSTER + "GetLeader", _CLUSTER + "WatchLeader"})
"""Methods that everybody may call, including agents, which have no permissions."""
FOR_AGENTS: Final = frozenset(
    {
        "/trimast.v1.AgentLink/Connect",
        "/trimast.v1.RunningJobs/FindRunning",
        "/trimast.v1.RunningJobs/AuthorizeInput",
        "/trimast.v1.RunningJobs/AwaitGang",
        "/trimast.v1.RunningJobs/FindCheckpoints",
        "/trimast.v1.RunningJobs/FindVolume",
        "/trimast.v1.RunningJobs/GiveUpCopies",
        "/trimast.v1.RunningJobs/JoinRound",
        "/trimast.v1.RunningJobs/RenewLease",
    }
)
_CONTENT: Final = "/trimast.v1.Content/"
FOR_MACHINES: Final = frozenset({_CONTENT + "Get"})
"""Methods for agents and masters. An agent requests only the files that a task may have."""
FOR_MASTERS: Final = frozenset({_CONTENT + "Survey", _CLUSTER + "GetOwnPolicy"})

VERBS: Final[Mapping[str, Verb]] = {
    _FRAMEWORKS + "Subscribe": Verb.RUN,
    _FRAMEWORKS + "SubscribeBatched": Verb.RUN,
    _CLUSTER + "Teardown": Verb.CONTROL,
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
    if method in FOR_MASTERS:
        if principal.kind in {None, IdentityKind.MASTER}:
            return None
        return f"{principal.kind} {principal.name} is not a master"
    verb = VERBS.get(method)
    if verb is None:
        return "no permission allows this method"
    return principal.validate_any_permission(verb)


MASTER_ROUTES: Final = Routes(
    [
        ("/(health|ready|version|redirect)(/.*)?", "", None),
        ("/api/v1/scheduler(/.*)?", "", Verb.RUN),
        # The operator API also has commands, which `validate_event_access` checks.
        ("/api/v1(/.*)?", "", Verb.VIEW),
        ("/v1/services?(/.*)?|/v2/apps/?", "GET HEAD", Verb.VIEW),
        (RECENT_LOG_PATH, "GET HEAD", Verb.OPERATE),
        ("/(un)?reserve(/.*)?", "", Verb.CONTROL),
        ("/((create|destroy)-volumes|teardown)(/.*)?", "", Verb.CONTROL),
        ("/(quota|weights)(/.*)?", "POST PUT DELETE", Verb.ADMIN),
        ("/(quota|weights)(/.*)?", "", Verb.VIEW),
        ("/(maintenance|logging)(/.*)?", "GET HEAD", Verb.VIEW),
        ("/(maintenance|machine|logging)(/.*)?", "", Verb.OPERATE),
        ("/(state|state-summary|slaves|frameworks|tasks|roles)(/.*)?", "", Verb.VIEW),
        ("/(flags|help|metrics|files|system)(/.*)?", "", Verb.VIEW),
        # A browser needs the code of the web UI before it can open a session.
        ("/ui|/page/.*", "GET HEAD", None),
        ("/|/watch", "GET HEAD", Verb.VIEW),
    ]
)


def record_if_refused(closing: CloseFrameworkStream) -> None:
    """Record in the access log that the leader closed a stream, if the cause was a refusal."""
    if closing.is_refusal:
        record_refused("run a framework", closing.error)


def attach_owner(event: LeaderEvent | None) -> LeaderEvent | None:
    """Return the event, with the current user as the owner if it subscribes a framework.

    If users have certificates or passwords, a framework id belongs to the user who used it first.
    """
    if not isinstance(event, FrameworkSubscribed):
        return event
    principal = current_principal()
    info = event.info
    if principal.kind is not None:
        info = replace(info, principal=principal.by)
    return replace(event, info=info, by=principal.by, is_enrolled=principal.is_enrolled)
