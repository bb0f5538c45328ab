"""Checks an intermediate CA that an operator supplies as the authority of a cluster."""

import ssl
from contextlib import suppress
from datetime import datetime
from tempfile import NamedTemporaryFile
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from trimast.auth.authority import Authority, Issued, NoAuthority, SigningKey, extension_of
from trimast.auth.certificates import is_issued_by
from trimast.auth.client_context import context_trusting
from trimast.model.identity import Identity, IdentityKind

RSA_BITS_MIN: Final = 2048
_CURVES: Final = (ec.SECP256R1, ec.SECP384R1, ec.SECP521R1)
_HANDSHAKE_ROUNDS: Final = 3


def import_authority(cluster: str, chain_pem: bytes, key_pem: bytes, *, now: datetime) -> Authority:
    """Return the authority that signs with this key.

    Args:
        chain_pem: The certificate of the key and those of its issuers, in any order. The root is
            optional.

    Raises:
        NoAuthority: The message says why the CA cannot be used, and what to change.
    """
    key = _parse_key(key_pem)
    chain = _order_chain(_parse_certificates(chain_pem), key)
    for certificate in chain:
        _check_certificate(certificate, now)
    authority = Authority(chain[0], key, tuple(chain[1:]))
    # The cluster trusts the first certificate, and other clients trust the root.
    for anchor in dict.fromkeys((chain[0], chain[-1])):
        for kind in IdentityKind:
            issued = authority.issue(Identity(cluster, kind, "trial"), now=now, days=1)
            _check_handshake(cluster, issued, anchor)
    return authority


def _parse_key(key_pem: bytes) -> SigningKey:
    try:
        key = serialization.load_pem_private_key(key_pem, password=None)
    except TypeError:
        raise NoAuthority(
            "the key is encrypted; decrypt it with: openssl pkey -in KEY -out DECRYPTED_KEY"
        ) from None
    except ValueError, UnsupportedAlgorithm:
        raise NoAuthority("the key file contains no private key in PEM format") from None
    if isinstance(key, rsa.RSAPrivateKey) and key.key_size >= RSA_BITS_MIN:
        return key
    if isinstance(key, ec.EllipticCurvePrivateKey) and isinstance(key.curve, _CURVES):
        return key
    raise NoAuthority(
        f"the key must be an RSA key of at least {RSA_BITS_MIN} bits, or an EC key on P-256, "
        "P-384 or P-521"
    )


def _parse_certificates(chain_pem: bytes) -> list[x509.Certificate]:
    try:
        certificates = x509.load_pem_x509_certificates(chain_pem)
        for cert in certificates:
            _ = cert.extensions, cert.public_key()  # Both are parsed on first use.
    except (
        ValueError,
        UnsupportedAlgorithm,
        x509.InvalidVersion,
        x509.DuplicateExtension,
        x509.UnsupportedGeneralNameType,
    ):
        raise NoAuthority("the certificate file has no valid certificate in PEM format") from None
    return list(dict.fromkeys(certificates))


def _order_chain(certificates: list[x509.Certificate], key: SigningKey) -> list[x509.Certificate]:
    """Return the certificate of the key, followed by its issuers."""
    chain = [cert for cert in certificates if cert.public_key() == key.public_key()][:1]
    if not chain:
        raise NoAuthority("the key does not match the certificate; pass the key of this CA")
    while rest := [cert for cert in certificates if cert not in chain]:
        issuer = next((cert for cert in rest if is_issued_by(chain[-1], cert)), None)
        if issuer is None:
            raise NoAuthority(
                f"{_name_of(rest[0])} is not the issuer of {_name_of(chain[-1])}; the certificate "
                "file must contain only the CA and the complete chain of its issuers"
            )
        chain.append(issuer)
    return chain


def _check_certificate(certificate: x509.Certificate, now: datetime) -> None:
    name = _name_of(certificate)
    constraints = extension_of(certificate, x509.BasicConstraints)
    if constraints is None or not constraints.ca:
        raise NoAuthority(f"{name} is not a CA; issue it with basicConstraints=critical,CA:TRUE")
    usage = extension_of(certificate, x509.KeyUsage)
    if usage is not None and not usage.key_cert_sign:
        raise NoAuthority(f"{name} may not sign certificates; issue it with keyUsage=keyCertSign")
    if now >= certificate.not_valid_after_utc:
        raise NoAuthority(
            f"{name} expired at {certificate.not_valid_after_utc:%Y-%m-%d %H:%M} UTC; renew it"
        )
    if now < certificate.not_valid_before_utc:
        raise NoAuthority(
            f"{name} is not valid before {certificate.not_valid_before_utc:%Y-%m-%d %H:%M} UTC; "
            "wait until then, or correct the clock"
        )


def _check_handshake(cluster: str, issued: Issued, anchor: x509.Certificate) -> None:
    """Let OpenSSL verify a certificate as that of a server and of a client.

    This covers name constraints, path lengths, extended key usages and weak signatures.
    """
    anchor_pem = anchor.public_bytes(serialization.Encoding.PEM)
    client = context_trusting(anchor_pem)
    client.check_hostname = False
    server = context_trusting(anchor_pem, ssl.PROTOCOL_TLS_SERVER)
    server.verify_mode = ssl.CERT_REQUIRED
    up = ssl.MemoryBIO()
    down = ssl.MemoryBIO()
    try:
        with NamedTemporaryFile(buffering=0) as file:
            file.write(issued.certificate_pem + issued.key_pem)
            for context in (client, server):
                context.load_cert_chain(file.name)
        ends = client.wrap_bio(down, up), server.wrap_bio(up, down, server_side=True)
        for end in ends * _HANDSHAKE_ROUNDS:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLError as error:
        reason = getattr(error, "verify_message", error.reason)
        raise NoAuthority(
            f"TLS rejects the certificates that it signs ({reason}). The chain must allow this CA "
            "in its path length, both serverAuth and clientAuth, DNS names under 'trimast', URIs "
            f"with the host {cluster!r}, and any subject"
        ) from None


def _name_of(certificate: x509.Certificate) -> str:
    return repr(certificate.subject.rfc4514_string())
