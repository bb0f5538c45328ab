"""Creates the keys of a lockout, and observes how far each machine has followed it.

Machines are observed through TLS handshakes, which show what a thief would see, with any release.
"""

import asyncio
import os
import ssl
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime
from tempfile import NamedTemporaryFile
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePublicKey

from trimast.auth.authority import KEY_BYTES, Authority, NoAuthority, Seal
from trimast.auth.certificates import key_digest
from trimast.auth.client_context import context_trusting
from trimast.auth.identification import is_signed_by_any, key_in
from trimast.auth.identity_directory import KEY_FILE, TlsFilesRefused
from trimast.auth.key_wrap import wrap_key
from trimast.auth.own_identity import OwnIdentity
from trimast.master.auth.keyring import reseal_authority
from trimast.master.registry.access.auth_state import AccessState, LockoutRecord, revoke_passwords
from trimast.model.access import AuthorityRecord
from trimast.model.addresses import split_host_port
from trimast.model.identity import MEMBER_HOST
from trimast.model.passwords import Passwords

PROBE_TIMEOUT_S: Final = 3.0


def create_lockout(
    access: AccessState,
    old_seal: Seal,
    authority: AuthorityRecord,
    masters: Iterable[EllipticCurvePublicKey],
    passwords: Passwords | None,
) -> tuple[LockoutRecord, AuthorityRecord]:
    """Return a lockout with a new registry key for these masters, and `authority` under it."""
    seal = Seal(os.urandom(KEY_BYTES))
    lockout = LockoutRecord(
        stolen_authority=reseal_authority(access.authorities[0], old_seal, seal),
        wrapped_keys=tuple((key_digest(key), wrap_key(seal.key, key)) for key in masters),
        former_keys=tuple(map(seal.close, (old_seal.key, *old_seal.former_keys))),
        revoked_passwords=revoke_passwords(access.revoked_passwords, passwords),
    )
    return lockout, reseal_authority(authority, old_seal, seal)


def reseal(sealed: bytes, seal: Seal) -> bytes | None:
    """Return a value under the current key, or None unless a former key has encrypted it."""
    for key in seal.former_keys:
        try:
            return seal.close(Seal(key).open(sealed))
        except TlsFilesRefused:
            continue
    return None


async def fetch_public_key(
    address: str, digest: bytes, authority: AuthorityRecord
) -> EllipticCurvePublicKey | None:
    """Return a master's key, of which the registry has only the digest, or None on any failure."""
    certificate = await _probe(address, digest, context_trusting(authority.certificate_pem))
    if certificate is None:
        return None
    key = x509.load_der_x509_certificate(certificate).public_key()
    return key if isinstance(key, EllipticCurvePublicKey) else None


class RotationProbe:
    """Checks whether machines have followed the latest step of a lockout. Creating it blocks."""

    def __init__(self, identity: OwnIdentity, seal: Seal, access: AccessState) -> None:
        assert access.lockout is not None
        self.authorities: Final = access.authorities
        stolen = access.lockout.stolen_authority
        new = self.authorities[0] if access.has_retired_authority else self.authorities[-1]
        trusted_pem = stolen.certificate_pem + new.certificate_pem
        self._new_context = _create_context(identity, seal, new, trusted_pem)
        self._stolen_context: ssl.SSLContext | None = None
        with suppress(NoAuthority):  # An expired authority signs nothing to probe with.
            self._stolen_context = _create_context(identity, seal, stolen, trusted_pem)
        self._confirmed_keys: set[bytes] = set()

    def has_confirmed(self, key: bytes) -> bool:
        """Return whether `has_followed` was true for this key before."""
        return key in self._confirmed_keys

    async def has_followed(self, address: str, key: bytes) -> bool:
        """Return whether the machine with this HTTP address and key is ready for the next step."""
        if key not in self._confirmed_keys and await self._check(address, key):
            self._confirmed_keys.add(key)
        return key in self._confirmed_keys

    async def _check(self, address: str, key: bytes) -> bool:
        is_rotated = len(self.authorities) == 1
        as_thief = self._stolen_context
        if is_rotated and as_thief and await _probe(address, key, as_thief) is not None:
            return False
        certificate = await _probe(address, key, self._new_context)
        if certificate is None:
            return False
        return is_signed_by_any(certificate, self.authorities[0].certificate_pem)


def _create_context(
    identity: OwnIdentity, seal: Seal, issuer: AuthorityRecord, trusted_pem: bytes
) -> ssl.SSLContext:
    """Return a client context in which this master has a certificate of `issuer`."""
    authority = Authority.load(issuer.certificate_pem, seal.open(issuer.sealed_key))
    now = datetime.now(UTC)
    certificate = authority.certify(identity.identity, identity.public_key, now=now, days=30)
    context = context_trusting(trusted_pem)
    with NamedTemporaryFile(dir=identity.directory, prefix=".probe") as file:
        file.write(certificate)
        file.flush()
        context.load_cert_chain(file.name, identity.directory / KEY_FILE)
    return context


async def _probe(address: str, key: bytes, context: ssl.SSLContext) -> bytes | None:
    """Return the server's DER certificate if it has this key and accepts the connection."""
    try:
        host, port = split_host_port(address)
        async with asyncio.timeout(PROBE_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(
                host, port, ssl=context, server_hostname=MEMBER_HOST
            )
            try:
                certificate: bytes = writer.get_extra_info("ssl_object").getpeercert(True)
                # With TLS 1.3, only a response shows that the server has accepted the client.
                writer.write(b"GET /health HTTP/1.0\r\n\r\n")
                status_line = await reader.readline()
            finally:
                writer.transport.abort()
    except OSError, ValueError:
        return None
    if not status_line or key_in(certificate) != key:
        return None
    return certificate
