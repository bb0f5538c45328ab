"""The certificate of this process, for its gRPC and HTTPS connections."""

import ssl
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import grpc
import structlog
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes

from trimast.auth.certificates import CertificateFacts, facts_of, is_issued_by, key_digest
from trimast.auth.client_context import context_trusting
from trimast.auth.identity_directory import (
    CA_FILE,
    CERTIFICATE_FILE,
    KEY_FILE,
    TlsFilesRefused,
    write_private,
)
from trimast.auth.pinned_keys import pin_keys
from trimast.model.identity import Identity

log = structlog.get_logger()


class OwnIdentity:
    """The certificate of this process. After `refresh`, new connections use a renewed one.

    Args:
        directory: A directory that `write_identity` has written.

    Attributes:
        identity: The name in the certificate.
        version: Increases with each reload. gRPC channels keep their original certificate.

    Raises:
        TlsFilesRefused: The directory has no certificate of a Trimast cluster.
    """

    def __init__(self, directory: Path) -> None:
        self.directory: Final = directory
        self.version = 0
        self._read()
        self._new_for_server: grpc.ServerCertificateConfiguration | None = None
        self._load_contexts()

    @property
    def facts(self) -> CertificateFacts:
        return self._facts

    @property
    def authorities_pem(self) -> bytes:
        return self._authorities

    @property
    def public_key(self) -> CertificatePublicKeyTypes:
        return self._public_key

    @property
    def key_digest(self) -> bytes:
        """The SHA-256 of the public key, by which the registry knows it. A renewal keeps it."""
        return key_digest(self._public_key)

    @property
    def private_key(self) -> ec.EllipticCurvePrivateKey:
        key = serialization.load_pem_private_key(self._key, password=None)
        assert isinstance(key, ec.EllipticCurvePrivateKey), "`new_key` has created it"
        return key

    def expiry_times(self) -> dict[str, float]:
        """Return when the `own` certificate and the `authority` expire, in Unix seconds."""
        return {
            "own": self._facts.not_after.timestamp(),
            "authority": self._authority_not_after.timestamp(),
        }

    def has_names(self, names: Iterable[x509.GeneralName]) -> bool:
        """Return whether the certificate contains all of these alternative names."""
        return self._names.issuperset(names)

    def trust(self, authorities_pem: bytes) -> None:
        """Replace the authorities that this process trusts."""
        if authorities_pem != self._authorities:
            try:
                write_private(self.directory / CA_FILE, authorities_pem)
            except OSError as error:
                log.error(
                    "authorities_not_written", directory=str(self.directory), error=str(error)
                )
                return
            self.refresh()

    def refresh(self) -> None:
        """Reload the files, keeping the old certificate if the new files are unusable."""
        before = self._authorities, self._certificate
        try:
            self._read()
            if (self._authorities, self._certificate) == before:
                return
            self._load_contexts()
        except TlsFilesRefused as error:
            log.error("certificate_kept_old", reason=str(error))
            return
        self.version += 1
        self._new_for_server = self._for_server()
        log.info("certificate_loaded", identity=str(self.identity), until=f"{self.facts.not_after}")

    # gRPC

    def channel_credentials(self) -> grpc.ChannelCredentials:
        return grpc.ssl_channel_credentials(self._authorities, self._key, self._certificate)

    def server_credentials(self) -> grpc.ServerCredentials:
        """Return gRPC server credentials that require a client certificate from the same CA."""
        return grpc.dynamic_ssl_server_credentials(
            self._for_server(),
            self._take_new_for_server,  # type: ignore[arg-type]  # None keeps the present one.
            require_client_authentication=True,
        )

    def _take_new_for_server(self) -> grpc.ServerCertificateConfiguration | None:
        """Return a new certificate once, or None. gRPC calls this in its thread per connection."""
        new = self._new_for_server
        self._new_for_server = None
        return new

    def _for_server(self) -> grpc.ServerCertificateConfiguration:
        return grpc.ssl_server_certificate_configuration(
            [(self._key, self._certificate)], self._authorities
        )

    # HTTPS

    def server_context(self) -> ssl.SSLContext:
        """Return a server context. Client certificates are optional, to allow passwords."""
        context = self._new_server_context()

        def use_newest(connection: ssl.SSLObject, _name: str | None, _context: object) -> None:
            connection.context = self._server_context

        context.sni_callback = use_newest
        return context

    def client_context(self, *, pins_keys: bool = False) -> ssl.SSLContext:
        """Return a client context. Connect with the server name that `HttpPeer` chooses."""
        if pins_keys:
            return self._pinning_context
        return self._client_context

    def http2_context(self) -> ssl.SSLContext:
        """Return a client context for a gRPC port, which drops clients that offer no HTTP/2."""
        return self._http2_context

    def _new_server_context(self) -> ssl.SSLContext:
        context = self._new_context(ssl.PROTOCOL_TLS_SERVER)
        context.verify_mode = ssl.CERT_OPTIONAL
        # No session resumption: each connection checks the certificate.
        context.num_tickets = 0
        context.options |= ssl.OP_NO_TICKET
        return context

    def _load_contexts(self) -> None:
        self._server_context = self._new_server_context()
        self._client_context = self._new_context(ssl.PROTOCOL_TLS_CLIENT)
        pinning_context = self._new_context(ssl.PROTOCOL_TLS_CLIENT)
        pin_keys(pinning_context)
        self._pinning_context = pinning_context
        http2_context = self._new_context(ssl.PROTOCOL_TLS_CLIENT)
        http2_context.set_alpn_protocols(["h2"])
        self._http2_context = http2_context

    def _new_context(self, protocol: ssl._SSLMethod) -> ssl.SSLContext:
        try:
            context = context_trusting(self._authorities, protocol)
            context.load_cert_chain(self.directory / CERTIFICATE_FILE, self.directory / KEY_FILE)
        except (ssl.SSLError, OSError, ValueError) as error:
            raise TlsFilesRefused(f"{self.directory} has unusable certificates: {error}") from error
        return context

    def _read(self) -> None:
        try:
            authorities = (self.directory / CA_FILE).read_bytes()
            certificate = (self.directory / CERTIFICATE_FILE).read_bytes()
            key = (self.directory / KEY_FILE).read_bytes()
            read = x509.load_pem_x509_certificate(certificate)
            trusted = x509.load_pem_x509_certificates(authorities)
        except OSError as error:
            raise TlsFilesRefused(f"{error.filename} cannot be read: {error.strerror}") from error
        except ValueError as error:
            raise TlsFilesRefused(
                f"{self.directory} has an unreadable certificate: {error}"
            ) from error
        facts = facts_of(read)
        if facts.identity is None:
            raise TlsFilesRefused(
                f"the certificate in {self.directory} does not belong to a Trimast cluster"
            )
        self.identity: Identity = facts.identity
        self._facts = facts
        self._names = set(
            read.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        )
        self._public_key = read.public_key()
        self._is_of_signing_authority = is_issued_by(read, trusted[0])
        self._authority_not_after = trusted[0].not_valid_after_utc
        self._authorities = authorities
        self._certificate = certificate
        self._key = key

    def is_renewal_due(self) -> bool:
        """Return whether the certificate should be renewed.

        This is the case after half of its lifetime, after a CA rotation, and if a wrong clock has
        dated it in the future.
        """
        now = datetime.now(UTC)
        half = (self._facts.not_after - self._facts.not_before) / 2
        is_old = now >= self._facts.not_before + half
        return is_old or now < self._facts.not_before or not self._is_of_signing_authority

    def is_valid(self) -> bool:
        """Return whether the certificate is valid by the local clock."""
        return self._facts.not_before <= datetime.now(UTC) < self._facts.not_after


def identity_in(certificate_pem: bytes) -> Identity:
    """Return the identity in a certificate, or raise TlsFilesRefused."""
    found = facts_of(x509.load_pem_x509_certificate(certificate_pem)).identity
    if found is None:
        raise TlsFilesRefused("the certificate does not belong to a Trimast cluster")
    return found
