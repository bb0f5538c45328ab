"""Immutable records about access to the cluster."""

from trimast.model.agent import AgentTraits
from trimast.model.identity import IdentityKind
from trimast.model.value import Value


class AuthorityRecord(Value):
    """The certificate authority of the cluster.

    Attributes:
        certificate_pem: The certificate that all processes trust.
        sealed_key: Its encrypted private key. Only masters can decrypt it, with a file outside the
            registry, so a stolen log, snapshot or backup does not reveal it.
    """

    certificate_pem: bytes
    sealed_key: bytes


class IdentityRecord(Value):
    """A name for which the certificate authority has issued certificates.

    A certificate is accepted only if its key is listed here, regardless of its expiry date.
    Removing the record therefore revokes the identity at once. An identity whose certificate has
    expired can renew it by proving that it has the key.

    Attributes:
        keys: The SHA-256 of each public key. A user may have several machines.
        addresses: For a master, "raft/grpc/http", each as host:port.
        enrolled_at_ms: Wall-clock time, for display only.
        trusted: The traits that an agent may claim. None until it registers, unless its token or an
            operator has set them. Partial traits have no hostname.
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
        digest: The SHA-256 of the secret. The registry never stores the secret itself.
        name: The user that the token is for; "" for masters and agents.
        uses: The number of remaining uses.
        ends_at_ms: The expiry time, by the leader's wall clock.
        trusted: The traits that its agents may claim; None to trust their first registration.
        is_same_person: The token is for the previous holder of a revoked user name.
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
