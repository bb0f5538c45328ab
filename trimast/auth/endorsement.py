"""Lets a machine verify a cluster whose authority did not exist when its template was written.

A template names a signing key instead of an authority. The masters have that key, and sign their
current authorities with it. The signature covers the client's nonce, so that nobody can replay the
endorsement of a replaced authority.
"""

from hashlib import sha256
from typing import Final

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from trimast.model.join_token import DIGEST_BYTES

ENDORSEMENT_HEADER: Final = "trimast-endorsement"


def derive_endorsement_key(secret: bytes) -> bytes:
    """Return the private key, of 32 bytes, that belongs to a secret."""
    return sha256(b"trimast endorsement key" + secret).digest()


def identify_key(private_key: bytes) -> bytes:
    """Return the digest by which a template names this key."""
    public_key = Ed25519PrivateKey.from_private_bytes(private_key).public_key()
    return _digest(public_key.public_bytes_raw())


def endorse(private_key: bytes, authorities_pem: bytes, nonce: str) -> str:
    """Return the value of `ENDORSEMENT_HEADER`: the public key and the signature."""
    key = Ed25519PrivateKey.from_private_bytes(private_key)
    signature = key.sign(_statement(authorities_pem, nonce))
    return f"{key.public_key().public_bytes_raw().hex()} {signature.hex()}"


def is_endorsed(endorsement: str, key_id: bytes, authorities_pem: bytes, nonce: str) -> bool:
    """Return whether the key that a template names has signed these authorities and this nonce."""
    try:
        public_key, signature = map(bytes.fromhex, endorsement.split())
        verifier = Ed25519PublicKey.from_public_bytes(public_key)
        verifier.verify(signature, _statement(authorities_pem, nonce))
    except ValueError, InvalidSignature:
        return False
    return _digest(public_key) == key_id


def _statement(authorities_pem: bytes, nonce: str) -> bytes:
    # The client chooses the nonce. With a variable length, it could add an authority of its own.
    return sha256(nonce.encode(errors="replace")).digest() + authorities_pem


def _digest(public_key: bytes) -> bytes:
    return sha256(public_key).digest()[:DIGEST_BYTES]
