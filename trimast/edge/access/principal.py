"""The client whose request is being served, and its permissions."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

from trimast.model.access import FULL_ACCESS, Extent, Grant, Verb, validate_permission
from trimast.model.identity import IdentityKind


class Unidentified(Exception):
    """The client is not served at all; the text contains reason and remedy."""


@dataclass(frozen=True, slots=True)
class Principal:
    """
    Attributes:
        kind: None for a user of this machine, who may also run agents and masters.
        name: "" where clients are not identified.
        grant: None for no permissions.
        has_password: `grant` follows from a password, and not from the registry.
    """

    kind: IdentityKind | None
    name: str
    grant: Grant | None
    has_password: bool = False

    @property
    def is_enrolled(self) -> bool:
        """Whether it is a client whose permissions are in the registry."""
        return self.kind is IdentityKind.USER and not self.has_password

    @property
    def by(self) -> str:
        """For logs, and as the owner of work: machines may have the names of people."""
        is_machine = self.kind in {IdentityKind.AGENT, IdentityKind.MASTER}
        return f"{self.kind} {self.name}" if is_machine else self.name

    def validate_permission(self, verb: Verb, owner: str | None = None) -> str | None:
        """Why the client may not do this; None if it may.

        Args:
            owner: the client that has started the framework or job that it is about; None if it is
                about something else.
        """
        if self.kind is IdentityKind.AGENT:
            return f"{self.by} may not do this: agents do not have the permission {verb}"
        return validate_permission(self.by, self.grant, verb, owner)

    def validate_any_permission(self, verb: Verb) -> str | None:
        """Why the client may not do this, whatever it is about; None if it may sometimes."""
        extent = Extent.NONE if self.grant is None else self.grant.extent(verb)
        return self.validate_permission(verb) if extent is Extent.NONE else None


def unrestricted(name: str) -> Principal:
    """A user of this machine, or anybody where clients are not identified."""
    return Principal(None, name, FULL_ACCESS)


ANYBODY: Final = unrestricted("")
_current: ContextVar[Principal] = ContextVar("principal", default=ANYBODY)


def current_principal() -> Principal:
    return _current.get()


def begin_call_of(principal: Principal) -> None:
    """Make it the current principal of this asyncio task, which serves no other call."""
    _current.set(principal)


@contextmanager
def acting_for(principal: Principal) -> Iterator[None]:
    """Make it the current principal for a while: the same task serves the next HTTP request."""
    token = _current.set(principal)
    try:
        yield
    finally:
        _current.reset(token)
