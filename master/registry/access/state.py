"""The part of the registry that says who may use the cluster."""

from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from trimast.model.access import FULL_ACCESS, NO_RULES, AccessRules, Grant, KnownIdentity
from trimast.model.access_records import AuthorityRecord, IdentityRecord, TokenRecord
from trimast.model.agent import AgentTraits
from trimast.model.identity import IdentityKind

TOKENS_MAX: Final = 10_000
REVOKED_MAX: Final = 1_000
"""Certificates of masters expire after 90 days."""

IdentityKey = tuple[IdentityKind, str]


@dataclass(slots=True)
class AccessState:
    """
    Attributes:
        authorities: the first one signs; all are trusted. Empty for a cluster without one, or whose
            authority is kept offline.
        identities: by kind and name.
        names_of_keys: the identity of each public key.
        tokens: by digest, oldest first.
        grants: the permissions of clients, by name.
        version: counts changes.
        revoked_masters: keys that may not speak Raft any more, newest last. Unknown keys may: a
            master that was down for long does not know all that have joined since.
        revoked_users: when each was revoked, by the leader's clock. Their names still own their
            jobs, frameworks and output, so nobody else may get them.
    """

    authorities: tuple[AuthorityRecord, ...] = ()
    identities: dict[IdentityKey, IdentityRecord] = field(default_factory=dict)
    names_of_keys: dict[bytes, IdentityKey] = field(default_factory=dict)
    tokens: dict[bytes, TokenRecord] = field(default_factory=dict)
    grants: dict[str, Grant] = field(default_factory=dict)
    version: int = 0
    revoked_masters: tuple[bytes, ...] = ()
    revoked_users: dict[str, int] = field(default_factory=dict)
    _rules: AccessRules = NO_RULES

    @property
    def is_founded(self) -> bool:
        return bool(self.authorities)

    @property
    def authorities_pem(self) -> bytes:
        return b"".join(authority.certificate_pem for authority in self.authorities)

    def knows(self, kind: IdentityKind, name: str, key: bytes) -> bool:
        """Whether a certificate for this name and key is accepted.

        Without an authority in the registry, every certificate is that the offline authority has
        signed.
        """
        return not self.is_founded or self.names_of_keys.get(key) == (kind, name)

    def grant_of(self, client: str) -> Grant | None:
        """Without an authority in the registry, there are no permissions to restrict anybody."""
        return self.grants.get(client) if self.is_founded else FULL_ACCESS

    def is_limited(self, client: str, *, is_enrolled: bool) -> bool:
        """Whether the limits for a single client hold: not for operators, nor for clients without a
        certificate, which cannot be told apart."""
        grant = self.grant_of(client)
        return is_enrolled and (grant is None or not grant.is_operator)

    @property
    def rules(self) -> AccessRules:
        """What agents need to know; the same object until it changes."""
        if self._rules.version != self.version:
            self._rules = AccessRules(
                self.version,
                self.authorities_pem,
                tuple(
                    KnownIdentity(each.kind, each.name, each.keys)
                    for each in self.identities.values()
                    if each.kind is not IdentityKind.AGENT
                ),
                tuple(self.grants.items()),
            )
        return self._rules

    def put_identity(self, identity: IdentityRecord) -> None:
        name = (identity.kind, identity.name)
        self.identities[name] = identity
        self.names_of_keys.update(dict.fromkeys(identity.keys, name))

    def trust(self, agent: IdentityRecord, trusted: AgentTraits) -> None:
        """Nothing may fail after this, since permissions do not note their changes."""
        if agent.trusted != trusted:
            self.identities[agent.kind, agent.name] = replace(agent, trusted=trusted)

    def remove_identity(self, name: IdentityKey) -> None:
        keys = self.identities.pop(name).keys
        for key in keys:
            del self.names_of_keys[key]
        if name[0] is IdentityKind.MASTER:
            self.revoked_masters = (*self.revoked_masters, *keys)[-REVOKED_MAX:]

    def tokens_of(self, client: str) -> list[bytes]:
        """Digests of the tokens with which this client can log in."""
        return [
            digest
            for digest, token in self.tokens.items()
            if token.kind is IdentityKind.USER and token.name == client
        ]

    def put_token(self, token: TokenRecord, at_ms: int) -> None:
        """Forgets tokens that have ended."""
        self.tokens = {
            digest: known for digest, known in self.tokens.items() if known.ends_at_ms > at_ms
        }
        self.tokens[token.digest] = token

    def copy(self) -> "AccessState":
        """For snapshots. Cheap, since records are immutable."""
        return AccessState(
            self.authorities,
            dict(self.identities),
            dict(self.names_of_keys),
            dict(self.tokens),
            dict(self.grants),
            self.version,
            self.revoked_masters,
            dict(self.revoked_users),
        )
