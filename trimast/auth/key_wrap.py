"""Encrypts the registry key for one master, so that nobody learns it from the log or the network.

Source: ECIES, in SEC 1, version 2.0, section 5.1, with HKDF-SHA256 and AES-GCM.
"""

from typing import Final

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from trimast.auth.authority import KEY_BYTES, Seal

_PURPOSE: Final = b"trimast registry key"


def wrap_key(key: bytes, recipient: ec.EllipticCurvePublicKey) -> bytes:
    """Return an ephemeral public key, followed by `key` in encrypted form."""
    ephemeral = ec.generate_private_key(recipient.curve)
    point = _to_point(ephemeral.public_key())
    shared_secret = ephemeral.exchange(ec.ECDH(), recipient)
    return point + _derive_seal(shared_secret, point).close(key)


def unwrap_key(wrapped: bytes, recipient: ec.EllipticCurvePrivateKey) -> bytes:
    """Return the key, or raise TlsFilesRefused if it was wrapped for another recipient."""
    point_bytes = len(_to_point(recipient.public_key()))
    point = wrapped[:point_bytes]
    ephemeral = ec.EllipticCurvePublicKey.from_encoded_point(recipient.curve, point)
    shared_secret = recipient.exchange(ec.ECDH(), ephemeral)
    return _derive_seal(shared_secret, point).open(wrapped[point_bytes:])


def _to_point(key: ec.EllipticCurvePublicKey) -> bytes:
    return key.public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)


def _derive_seal(shared_secret: bytes, point: bytes) -> Seal:
    derivation = HKDF(hashes.SHA256(), KEY_BYTES, salt=None, info=_PURPOSE + point)
    return Seal(derivation.derive(shared_secret))
