"""Permissions: an access level allows kinds of actions, on all tasks or only on one's own."""

from collections.abc import Iterable, Mapping
from enum import IntEnum, StrEnum
from fnmatch import fnmatchcase
from typing import Final

from trimast.model.framework import DEFAULT_ROLE
from trimast.model.identity import IdentityKind
from trimast.model.value import Value


class Verb(StrEnum):
    """The kinds of actions. Each gRPC method and each HTTP route needs one of them."""

    VIEW = "view"
    """Lists, states and metrics; no environments of tasks."""
    RUN = "run"
    """Run frameworks and submit jobs."""
    LOGS = "logs"
    """Read sandboxes and their files."""
    EXEC = "exec"
    """Run commands in tasks, and attach to them."""
    CONTROL = "control"
    """Kill, pause, hold, tear down, reserve."""
    OPERATE = "operate"
    """Change masters, leadership, drains."""
    ADMIN = "admin"
    """Tokens, people, permissions, the authority, backups, shares of roles."""


class Level(StrEnum):
    VIEWER = "viewer"
    DEVELOPER = "developer"
    OPERATOR = "operator"
    ADMIN = "admin"


class Extent(IntEnum):
    NONE = 0
    OWN = 1
    """Only for the frameworks and jobs that this client has started."""
    ALL = 2


_VIEWER: Final[Mapping[Verb, Extent]] = {Verb.VIEW: Extent.ALL}
_DEVELOPER: Final[Mapping[Verb, Extent]] = {
    **_VIEWER,
    Verb.RUN: Extent.ALL,
    Verb.LOGS: Extent.OWN,
    Verb.EXEC: Extent.OWN,
    Verb.CONTROL: Extent.OWN,
}
_OPERATOR: Final[Mapping[Verb, Extent]] = {
    verb: Extent.ALL for verb in Verb if verb is not Verb.ADMIN
}
_ADMIN: Final[Mapping[Verb, Extent]] = dict.fromkeys(Verb, Extent.ALL)

ALLOWED: Final[Mapping[Level, Mapping[Verb, Extent]]] = {
    Level.VIEWER: _VIEWER,
    Level.DEVELOPER: _DEVELOPER,
    Level.OPERATOR: _OPERATOR,
    Level.ADMIN: _ADMIN,
}


_WILDCARDS: Final = frozenset("*?[")


class Grant(Value):
    """The permissions of one client.

    Attributes:
        roles: patterns like "team/*" of the roles whose resources its frameworks and jobs may use;
            empty for all.
        users: users that its tasks may run as; empty for all.
        priority_max: highest priority of its jobs, from 0 on. Operators may use any.
    """

    level: Level
    roles: tuple[str, ...] = ()
    users: tuple[str, ...] = ()
    priority_max: int = 0

    def extent(self, verb: Verb) -> Extent:
        return ALLOWED[self.level].get(verb, Extent.NONE)

    @property
    def is_operator(self) -> bool:
        """Whether it may change the work of all clients. Their limits do not hold for it."""
        return self.extent(Verb.CONTROL) is Extent.ALL

    def why_not_run(self, role: str, users: Iterable[str]) -> str | None:
        """Why work for this role and these users may not be started; None if it may."""
        if self.roles and not any(fnmatchcase(role, pattern) for pattern in self.roles):
            return f"role {role!r} is not among the allowed ones: {', '.join(self.roles)}"
        if self.users:
            for user in users:
                if user not in self.users:
                    named = f"user {user!r}" if user else "a task without a user"
                    return f"{named} is not allowed, only: {', '.join(self.users)}"
        return None

    def why_not_before_others(self, priority: int) -> str | None:
        """Why a job may not have this priority; None if it may."""
        if self.is_operator or priority <= self.priority_max:
            return None
        return (
            f"priority: {priority} is more than {self.priority_max}, which is allowed; an"
            " administrator can allow more with `trimast grant --priority-max`"
        )

    def default_role(self, client: str) -> str:
        """For jobs that name none: `*`, or else the first role that the client may use; of
        `team/*`, the one with its own name."""
        if self.why_not_run(DEFAULT_ROLE, self.users) is None:
            return DEFAULT_ROLE
        own = (f"{role[:-1]}{client}" if role.endswith("/*") else role for role in self.roles)
        return next((role for role in own if not _WILDCARDS & set(role)), DEFAULT_ROLE)


FULL_ACCESS: Final = Grant(Level.ADMIN)
FOR_OPERATORS: Final = 10
"""One part in so many of each limit for all clients together is left to operators, so that they can
still work when others have taken the rest."""


def why_not(client: str, grant: Grant | None, verb: Verb, owner: str | None = None) -> str | None:
    """Why a client may not do this; None if it may.

    Args:
        grant: its permissions; None for none.
        owner: the client that has started the framework or job that it is about; None if it is
            about something else.
    """
    extent = Extent.NONE if grant is None else grant.extent(verb)
    if extent is Extent.ALL or (extent is Extent.OWN and owner == client):
        return None
    if extent is Extent.OWN:
        whose = f"that of {owner}" if owner else "that"
        return f"{client} has the permission {verb} only for its own work, not for {whose}"
    level = "no permissions" if grant is None else f"the level {grant.level}"
    return (
        f"{client} has {level}, which does not allow {verb}; an administrator can change that with"
        " `trimast grant`"
    )


def why_not_run(client: str, grant: Grant | None, role: str, users: Iterable[str]) -> str | None:
    """Why a client may not run work for this role, as these users; None if it may."""
    if grant is None:
        return why_not(client, grant, Verb.RUN)
    why = grant.why_not_run(role, users)
    return None if why is None else f"{client}: {why}"


class KnownIdentity(Value):
    """
    Attributes:
        keys: SHA-256 of each public key.
    """

    kind: IdentityKind
    name: str
    keys: tuple[bytes, ...]


class AccessRules(Value):
    """Who may use an agent, as the masters tell it.

    Attributes:
        version: 0 for a cluster without an authority of its own.
        authorities_pem: all that the cluster trusts.
        identities: of masters and clients.
        grants: the permissions of clients, by name.
    """

    version: int = 0
    authorities_pem: bytes = b""
    identities: tuple[KnownIdentity, ...] = ()
    grants: tuple[tuple[str, Grant], ...] = ()


NO_RULES: Final = AccessRules()
