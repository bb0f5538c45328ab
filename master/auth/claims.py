"""Reads the name and the groups of a person from the claims of an OpenID provider."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from trimast.master.registry.access.sign_on_records import Provider

type Claims = Mapping[str, Any]

VERIFICATION_CLAIMS: Final = ("email_verified", "xms_edov")
"""The claims that vouch for `email`. Entra ID sends only the second one."""
PRINCIPAL_NAME_CLAIMS: Final = frozenset({"upn", "eppn"})
"""The login names that an organization assigns. They look like addresses, but are no mailboxes."""


@dataclass(frozen=True, slots=True)
class Person:
    """The verified statements of the provider about a user.

    Attributes:
        name, refresh_token: "" if the provider has sent none.
        name_error: Why the name must not become that of a new user, or None.
        groups_error: Why the groups are unknown, or None.
    """

    subject: str
    name: str
    name_error: str | None
    groups: tuple[str, ...]
    groups_error: str | None
    refresh_token: str = field(repr=False)


def read_person(provider: Provider, sources: Sequence[Claims], refresh_token: str) -> Person:
    """Return the person whom the ID token and userinfo describe. A later source takes priority."""
    claims = {name: value for source in sources for name, value in source.items()}
    names = _find_values(claims, provider.name_claim)
    name = ""
    if len(names) == 1:
        name = str(names[0])
    name_error = _validate_address(provider, name, sources)
    if provider.domain and name_error is None:
        name = name.partition("@")[0].lower()
    groups = _read_groups(provider, claims)
    groups_error = None
    if not groups:
        groups_error = _validate_groups_are_included(provider, claims)
    return Person(
        subject=claims["sub"],
        name=name,
        name_error=name_error,
        groups=groups,
        groups_error=groups_error,
        refresh_token=refresh_token,
    )


def _find_values(value: object, path: str) -> list[object]:
    """Return the values at a path such as `realm_access.roles`, with all lists flattened."""
    if isinstance(value, list):
        return [found for item in value for found in _find_values(item, path)]
    if not path:
        return [] if value in (None, "") else [value]
    if not isinstance(value, dict):
        return []
    # A key may itself have dots, as `https://example.org/groups` has. The longest key wins.
    keys = [key for key in value if f"{path}.".startswith(f"{key}.")]
    if not keys:
        return []
    key = max(keys, key=len)
    return _find_values(value[key], path[len(key) + 1 :])


def _read_groups(provider: Provider, claims: Claims) -> tuple[str, ...]:
    groups: set[str] = set()
    for value in _find_values(claims, provider.groups_claim):
        if isinstance(value, dict):
            groups.update(value)
        elif provider.groups_separator:
            groups.update(part.strip() for part in str(value).split(provider.groups_separator))
        else:
            groups.add(str(value))
    return tuple(sorted(groups - {""}))


def _validate_groups_are_included(provider: Provider, claims: Claims) -> str | None:
    """Return an error if the provider only points to the groups: OpenID Connect Core, 5.6.2."""
    if not _find_values(claims, f"_claim_names.{provider.groups_claim}"):
        return None
    return (
        "you are in more groups than the provider puts into a token, so it names none; its "
        "administrator can limit the claim to the groups that are assigned to this client"
    )


def _validate_address(provider: Provider, name: str, sources: Sequence[Claims]) -> str | None:
    """Return an error unless the name is a verified address in the domain, if there is a domain."""
    if not provider.domain:
        if "@" in name:
            return "is an address, and no domain is set (see `sso set --domain`)"
        return None
    # `str.lower` would turn the Kelvin sign into the letter k.
    if not name.isascii() or name.partition("@")[2].lower() != provider.domain.lower():
        return f"is not an address in {provider.domain} (claim {provider.name_claim})"
    # A verdict is about the address in its own source, which may differ from that in the other.
    verdicts = [
        str(source[claim]).lower() == "true"  # Some providers send a string.
        for source in sources
        if _is_same_ignoring_case(str(source.get("email")), name)
        for claim in VERIFICATION_CLAIMS
        if claim in source
    ]
    is_vouched_for = bool(verdicts) or provider.name_claim in PRINCIPAL_NAME_CLAIMS
    if is_vouched_for and all(verdicts):
        return None
    return "is not an address that the provider has verified (claims email and email_verified)"


def _is_same_ignoring_case(first: str, second: str) -> bool:
    return first.isascii() and second.isascii() and first.lower() == second.lower()
