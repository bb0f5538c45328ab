"""The signature with which an authority names its replacement.

A rotation hands out the next authority over TLS, which is impossible once the current one has
expired. A replacement proof needs no secure connection. See
docs/decisions/0142-an-expired-authority-signs-its-replacement.md.
"""

from base64 import b64decode, encodebytes
from datetime import datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding

GRACE: Final = timedelta(days=90)
"""How long after its expiry an authority is believed, since nobody guards old keys forever."""
_BEGIN: Final = b"-----BEGIN TRIMAST REPLACEMENT PROOF-----\n"
_END: Final = b"-----END TRIMAST REPLACEMENT PROOF-----\n"
_PURPOSE: Final = b"Trimast: this authority replaces the signer\0"
"""No certificate begins like this, so no other signature of an authority is a replacement proof."""


def sign_proof(
    key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey, replacement: x509.Certificate
) -> bytes:
    """Return the replacement proof as a PEM block, which readers of certificates and keys skip."""
    statement = _statement_about(replacement)
    if isinstance(key, rsa.RSAPrivateKey):
        signature = key.sign(statement, padding.PKCS1v15(), hashes.SHA256())
    else:
        signature = key.sign(statement, ec.ECDSA(hashes.SHA256()))
    return _BEGIN + encodebytes(signature) + _END


def extract_proof(pem: bytes) -> bytes:
    """Return the replacement proof among these PEM blocks, or b""."""
    _, begin, rest = pem.partition(_BEGIN)
    body, end, _ = rest.partition(_END)
    return begin + body + end


def find_replacement(offered_pem: bytes, trusted_pem: bytes, now: datetime) -> bytes | None:
    """Return the first certificate of `offered_pem` if a trusted authority signs it, or None.

    Args:
        offered_pem: Certificates and a replacement proof, from a server that is not verified.
    """
    for trusted in x509.load_pem_x509_certificates(trusted_pem):
        is_believed = now - trusted.not_valid_after_utc < GRACE
        if is_believed and is_successor_of(offered_pem, trusted):
            return x509.load_pem_x509_certificate(offered_pem).public_bytes(Encoding.PEM)
    return None


def is_successor_of(offered_pem: bytes, authority: x509.Certificate) -> bool:
    """Return whether the blocks prove that their first certificate succeeds the authority."""
    key = authority.public_key()
    encoded = extract_proof(offered_pem).removeprefix(_BEGIN).removesuffix(_END)
    try:
        signature = b64decode(encoded)
        statement = _statement_about(x509.load_pem_x509_certificate(offered_pem))
        if isinstance(key, rsa.RSAPublicKey):
            key.verify(signature, statement, padding.PKCS1v15(), hashes.SHA256())
        elif isinstance(key, ec.EllipticCurvePublicKey):
            key.verify(signature, statement, ec.ECDSA(hashes.SHA256()))
        else:
            return False
    except ValueError, x509.InvalidVersion, InvalidSignature:
        return False
    return True


def _statement_about(replacement: x509.Certificate) -> bytes:
    return _PURPOSE + replacement.public_bytes(Encoding.DER)
