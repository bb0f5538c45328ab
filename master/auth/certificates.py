"""Signs certificates with the cluster's authority, and renews the master's own certificate."""

from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import structlog
from cryptography import x509

from trimast.auth.authority import (
    DAYS,
    Authority,
    NoAuthority,
    Seal,
    authority_to_json,
    lifetime_days,
    read_authority,
    sealed_authority,
)
from trimast.auth.certificates import key_digest
from trimast.auth.identity_directory import (
    AUTHORITY_FILE,
    CERTIFICATE_FILE,
    REPLACEMENT_FILE,
    TlsFilesRefused,
    masters_in,
    read_authorities,
    write_identity,
    write_private,
)
from trimast.auth.own_identity import OwnIdentity
from trimast.auth.replacement import choose_next_authority, open_authority, read_replacement
from trimast.master.registry.access.auth import ReplaceAuthority
from trimast.model.access import AuthorityRecord, Grant
from trimast.model.identity import Identity, IdentityKind, is_name

log = structlog.get_logger()


class BadSigningRequest(ValueError):
    """A certificate signing request is invalid. The message gives the reason."""


class Signer:
    """A signer of certificates for the cluster with the given name."""

    def __init__(self, cluster: str, current_seal: Callable[[], Seal]) -> None:
        self._cluster = cluster
        self._current_seal = current_seal
        self._opened: tuple[AuthorityRecord, Authority] | None = None

    @property
    def seal(self) -> Seal:
        """The registry key, which new masters receive. Do not keep it: a lockout replaces it."""
        return self._current_seal()

    def next_authority(
        self, current: AuthorityRecord, files: tuple[bytes, bytes] | None, *, generate: bool = False
    ) -> AuthorityRecord:
        """Return the authority that a rotation asks for. It may block. Raises NoAuthority.

        Args:
            files: The chain and the key of the operator's next CA, if any.
        """
        now = datetime.now(UTC)
        authority = choose_next_authority(
            self._cluster, current.certificate_pem, files, generate=generate, now=now
        )
        if authority.certificate_pem == current.certificate_pem:
            raise NoAuthority(
                "the cluster uses this CA already; if you have renewed its issuer, let that issue "
                "a new certificate for the cluster too"
            )
        return AuthorityRecord(*sealed_authority(authority, self.seal))

    def certify(
        self,
        record: AuthorityRecord,
        kind: IdentityKind,
        name: str,
        request: SigningRequest,
        grant: Grant | None = None,
        ends_at_ms: int | None = None,
    ) -> bytes:
        """Return a signed certificate, which does not outlast a login that ends at `ends_at_ms`.

        Raise TlsFilesRefused or NoAuthority if the authority is unusable.
        """
        identity = Identity(self._cluster, kind, name)
        authority = self._authority(record)
        not_after: datetime | None = None
        if ends_at_ms is not None:
            not_after = datetime.fromtimestamp(ends_at_ms / 1000, UTC)
        return authority.certify(
            identity,
            request.key,
            now=datetime.now(UTC),
            days=lifetime_days(kind, grant),
            not_after=not_after,
        )

    def find_authority(self, authorities: tuple[AuthorityRecord, ...]) -> Authority | None:
        """Return the authority that signs, or None while this master cannot decrypt one."""
        if not authorities:
            return None
        try:
            return self._authority(authorities[0])
        except TlsFilesRefused, NoAuthority:
            return None

    def _authority(self, record: AuthorityRecord) -> Authority:
        if self._opened is None or self._opened[0] != record:
            self._opened = record, open_authority(record, self.seal)
        return self._opened[1]


class SigningRequest:
    """A verified certificate signing request.

    Args:
        pem: The request. Its signature proves that the sender has the key.

    Attributes:
        host: The host name that the subject claims, or "". It is only displayed, never certified.

    Raises:
        BadSigningRequest: The request is malformed or not signed with its own key.
    """

    def __init__(self, pem: str) -> None:
        try:
            request = x509.load_pem_x509_csr(pem.encode())
            is_signed = request.is_signature_valid
            common_names = request.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        except Exception as error:  # The library does not document all of its exceptions.
            raise BadSigningRequest(f"the signing request is unreadable: {error}") from None
        if not is_signed:
            raise BadSigningRequest("the signing request is not signed with its own key")
        self.key: Final = request.public_key()
        self.key_digest: Final = key_digest(self.key)
        hosts = (str(name.value) for name in common_names)
        self.host: Final = next(filter(is_name, hosts), "")


# Renews the certificate of a master.
#
# A master signs its own certificate with the copy of the authority that is stored next to it.
# Masters that were all switched off for months can therefore still reconnect.


def refresh_certificate(
    master: OwnIdentity,
    seal: Seal,
    authorities: tuple[AuthorityRecord, ...],
    hosts: Sequence[str] = (),
) -> None:
    """Renew the certificate if it is due, lacks a host, or the cluster has another authority.

    Args:
        authorities: The authorities in the registry. It is empty if this master does not know them
            yet.
        hosts: Names of this master in addition to the address at which its peers know it.
    """
    master.refresh()
    known = _read_authority(master.directory)
    signing = authorities[0] if authorities else known
    if signing is None:
        return  # The authority is kept offline.
    trusted = b"".join(record.certificate_pem for record in authorities) or master.authorities_pem
    advertised = masters_in(master.directory).get(master.identity.name, {}).get("http", "")
    hosts = [advertised.rpartition(":")[0], *hosts]
    try:
        now = datetime.now(UTC)
        authority = open_authority(signing, seal)
        is_expired = authority.not_after <= now
        if is_expired and (staged := read_replacement(master.directory, seal, authority)):
            # AUTHORITY_FILE keeps the expired key until the registry has the replacement, so that
            # an operator who has given different CAs to the masters can correct that.
            authority = open_authority(staged, seal)
            trusted = staged.certificate_pem
        is_current = (
            signing == known and trusted == master.authorities_pem and not master.is_renewal_due()
        )
        if is_current and master.has_names(authority.select_host_names(hosts)):
            return
        days = DAYS[IdentityKind.MASTER]
        certificate = authority.certify(
            master.identity, master.public_key, now=now, days=days, hosts=hosts
        )
        if trusted == read_authorities(master.directory):
            # The authorities must keep their modification time; see `CA_FILE`.
            write_private(master.directory / CERTIFICATE_FILE, certificate)
        else:
            write_identity(master.directory, authorities_pem=trusted, certificate_pem=certificate)
        stored = authority_to_json(signing.certificate_pem, signing.sealed_key)
        write_private(master.directory / AUTHORITY_FILE, stored)
        if not is_expired:
            (master.directory / REPLACEMENT_FILE).unlink(missing_ok=True)
    except (TlsFilesRefused, NoAuthority, OSError) as error:
        log.error("certificate_not_renewed", identity=str(master.identity), error=str(error))
        return
    master.refresh()


def find_staged_replacement(master: OwnIdentity, seal: Seal) -> ReplaceAuthority | None:
    """Return the command for the authority from `trimast tls replace`, or None. This blocks."""
    known = _read_authority(master.directory)
    if known is None:
        return None
    try:
        staged = read_replacement(master.directory, seal, open_authority(known, seal))
    except TlsFilesRefused, NoAuthority:
        return None  # `refresh_certificate` logs the error.
    if staged is None:
        return None
    return ReplaceAuthority(known, staged)


def _read_authority(directory: Path) -> AuthorityRecord | None:
    stored = read_authority(directory)
    if stored is None:
        return None
    return AuthorityRecord(*stored)
