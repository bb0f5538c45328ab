"""The records of single sign-on. See `docs/decisions/0169`."""

from collections.abc import Sequence
from itertools import chain
from typing import Final

from trimast.model.access import Grant, Level
from trimast.model.units import DAY_MS
from trimast.model.value import Value

LOGIN_MS: Final = 12 * 3_600_000
RENEWABLE_MS: Final = 30 * DAY_MS
"""A login that is not renewed for this long is forgotten."""


class Provider(Value):
    """The OpenID provider of the cluster.

    Attributes:
        client_id: The id of the cluster at the provider.
        groups_claim, name_claim: The claims with the groups of a user, and the name of a new one.
        domain: Names are verified addresses in this domain, which is removed; "" for plain names.
        groups_separator: What separates several groups in one string, or "".
        scopes: The scopes to request, or () to choose them from those that the provider lists.
        sealed_secret: The client secret, encrypted with the registry key; b"" for a public client.
    """

    issuer: str
    client_id: str
    groups_claim: str
    name_claim: str
    domain: str = ""
    groups_separator: str = ""
    scopes: tuple[str, ...] = ()
    sealed_secret: bytes = b""


class GroupGrant(Value):
    """The permissions of the members of a group.

    Attributes:
        has_same_account: The tasks of each member run as the Unix account with the member's name.
    """

    grant: Grant
    has_same_account: bool = False


class Member(Value):
    """A user who belongs to a subject of the provider. The record outlasts a revocation.

    Attributes:
        groups: The groups at the latest sign-on or renewal, which decide the user's permissions.
            None after a link or a revocation, until the next sign-on.
        has_same_account: Whether a group has mapped the user to the Unix account of that name.
    """

    issuer: str
    subject: str
    groups: tuple[str, ...] | None = None
    has_same_account: bool = False


class Renewal(Value):
    """The means to renew a login through the provider, also after the login has expired.

    Attributes:
        host: See `LoginRecord`.
        sealed_token: The refresh token, encrypted with the registry key.
        ends_at_ms: The cluster time until which the login can be renewed.
    """

    user: str
    host: str
    sealed_token: bytes
    ends_at_ms: int


def unite_grants(grants: Sequence[Grant]) -> Grant | None:
    """Return the union of these permissions, or None if there are none."""
    if not grants:
        return None
    # A viewer's grant usually has no limits, and must not lift those of a developer's.
    grants = [grant for grant in grants if grant.level is not Level.VIEWER] or grants
    return Grant(
        level=max((grant.level for grant in grants), key=list(Level).index),
        roles=_unite_limits([grant.roles for grant in grants]),
        users=_unite_limits([grant.users for grant in grants]),
        priority_max=max(grant.priority_max for grant in grants),
    )


def _unite_limits(limits: Sequence[tuple[str, ...]]) -> tuple[str, ...]:
    if not all(limits):
        return ()  # An empty limit allows everything.
    return tuple(dict.fromkeys(chain.from_iterable(limits)))
