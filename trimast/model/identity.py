"""Identities of a cluster's processes and users: URIs such as trimast://blue/master/m1."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

_NAME: Final = r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}"
_URI: Final = re.compile(rf"trimast://({_NAME})/(master|agent|user)/({_NAME})")


class IdentityKind(StrEnum):
    """Decides which ports an identity may use: for example, only masters speak Raft."""

    MASTER = "master"
    AGENT = "agent"
    USER = "user"
    """A framework, or a person at a command line."""


@dataclass(frozen=True, slots=True)
class Identity:
    """The name of a process or a person in its certificate."""

    cluster: str
    kind: IdentityKind
    name: str

    def __str__(self) -> str:
        return f"trimast://{self.cluster}/{self.kind}/{self.name}"


def identity_from_uris(uris: Iterable[str]) -> Identity | None:
    """Return the identity if the URIs contain exactly one valid identity, or None."""
    candidates = [uri for uri in uris if uri.lower().startswith("trimast:")]
    if len(candidates) != 1:
        return None
    match = _URI.fullmatch(candidates[0])
    if match is None:
        return None
    return Identity(match[1], IdentityKind(match[2]), match[3])


def audit_name(kind: IdentityKind | None, name: str) -> str:
    """Return a name for logs and ownership. Machines get a prefix, so as not to pass for users."""
    is_machine = kind in {IdentityKind.AGENT, IdentityKind.MASTER}
    if is_machine:
        return f"{kind} {name}"
    return name


ROOT_USER: Final = "root"
MASTERS_ROOT: Final = "root@masters"
"""The name of root on the masters, which no user can have; see `AccessState.root_name`."""


def is_master_name(name: str) -> bool:
    """Return whether a result of `audit_name` is that of a master."""
    return name.startswith(f"{IdentityKind.MASTER} ")


def format_login_id(digest: bytes) -> str:
    """Return the id of a login or a browser session, given the digest of its key or secret."""
    return digest[:8].hex()


def is_name(text: str) -> bool:
    """Return whether this is a valid name for a cluster or an identity."""
    return re.fullmatch(_NAME, text) is not None


def host_name_of(kind: IdentityKind) -> str:
    """Return the DNS name that the certificates of all masters, or of all agents, share.

    Clients verify this name instead of an address, so that machines may change their addresses.
    """
    return f"{kind}.trimast"


MASTER_HOST: Final = host_name_of(IdentityKind.MASTER)
MEMBER_HOST: Final = "member.trimast"
"""A DNS name that masters and agents share, for clients that scrape the metrics of both."""
