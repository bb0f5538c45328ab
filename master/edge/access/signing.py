"""Signs certificates with the authority in the registry."""

from datetime import UTC, datetime
from typing import Final

from cryptography import x509

from trimast.edge.tls.authority import AUTHORITY_DAYS, DAYS, Authority
from trimast.edge.tls.reading import key_digest
from trimast.edge.tls.sealing import Seal, sealed_authority
from trimast.model.access_records import AuthorityRecord
from trimast.model.identity import Identity, IdentityKind


class BadSigningRequest(ValueError):
    """A certificate signing request is invalid. The message gives the reason."""


class Signer:
    """A signer of certificates for the cluster with the given name."""

    def __init__(self, cluster: str, seal: Seal) -> None:
        self._cluster = cluster
        self._seal = seal
        self._opened: tuple[AuthorityRecord, Authority] | None = None

    @property
    def registry_key(self) -> bytes:
        """The key that seals secrets in the registry, which new masters receive."""
        return self._seal.key

    def new_authority(self) -> AuthorityRecord:
        now = datetime.now(UTC)
        authority = Authority.create(self._cluster, now=now, days=AUTHORITY_DAYS)
        return AuthorityRecord(*sealed_authority(authority, self._seal))

    def certify(
        self, record: AuthorityRecord, kind: IdentityKind, name: str, request: "SigningRequest"
    ) -> bytes:
        """Return a signed certificate.

        Raise TlsFilesRefused or NoAuthority if the authority is unusable.
        """
        identity = Identity(self._cluster, kind, name)
        authority = self._authority(record)
        return authority.certify(identity, request.key, now=datetime.now(UTC), days=DAYS[kind])

    def _authority(self, record: AuthorityRecord) -> Authority:
        if self._opened is None or self._opened[0] != record:
            key = self._seal.open(record.sealed_key)
            self._opened = record, Authority.load(record.certificate_pem, key)
        return self._opened[1]


class SigningRequest:
    """A verified certificate signing request.

    Args:
        pem: The request. Its signature proves that the sender has the key. Its names are ignored.

    Raises:
        BadSigningRequest: The request is malformed or not signed with its own key.
    """

    def __init__(self, pem: str) -> None:
        try:
            request = x509.load_pem_x509_csr(pem.encode())
            is_signed = request.is_signature_valid
        except Exception as error:  # The library does not document all of its exceptions.
            raise BadSigningRequest(f"the signing request is unreadable: {error}") from None
        if not is_signed:
            raise BadSigningRequest("the signing request is not signed with its own key")
        self.key: Final = request.public_key()
        self.key_digest: Final = key_digest(self.key)
