"""Immutable records about access to the cluster."""

from trimast.model.agent import AgentTraits
from trimast.model.identity import IdentityKind
from trimast.model.value import Value


class AuthorityRecord(Value):
    """
    Attributes:
        certificate_pem: what all processes trust.
        sealed_key: its private key, encrypted. Only masters can decrypt it, with a file that is not
            in the registry: so a log, a snapshot or a backup is useless to a thief.
    """

    certificate_pem: bytes
    sealed_key: bytes


class IdentityRecord(Value):
    """A name that the authority has issued certificates for.

    A certificate is valid only for a key that is listed here, however long it says. So an identity
    ends at once when its record is removed; and one whose certificate has expired can get a new one
    by proving that it has the key.

    Attributes:
        keys: SHA-256 of each public key. People may have several machines.
        addresses: of a master: "raft/grpc/http", host:port each.
        enrolled_at_ms: wall clock; for display only.
        trusted: what an agent is believed about itself. None until it registers, unless its token
            or an operator has said it; without a hostname if that is only a part.
    """

    kind: IdentityKind
    name: str
    keys: tuple[bytes, ...]
    addresses: str = ""
    enrolled_at_ms: int = 0
    trusted: AgentTraits | None = None


class TokenRecord(Value):
    """A secret that lets one or more machines join.

    Attributes:
        digest: SHA-256 of the secret, which is nowhere in the registry.
        name: of the client that it is for; "" for masters and agents.
        uses: how often it can still be used.
        ends_at_ms: by the wall clock of the leader.
        trusted: what its agents are believed about themselves; None: what they first register with.
        is_same_person: the client was revoked, and this is for the person who had the name then.
    """

    digest: bytes
    kind: IdentityKind
    name: str
    uses: int
    ends_at_ms: int
    trusted: AgentTraits | None = None
    is_same_person: bool = False


class InitialAccess(Value):
    """The authority and the first identities of a new cluster, as stored in its founding file.

    Attributes:
        admin, viewers: names of users among `identities`.
    """

    authority: AuthorityRecord
    identities: tuple[IdentityRecord, ...]
    admin: str
    tokens: tuple[TokenRecord, ...] = ()
    viewers: tuple[str, ...] = ()
