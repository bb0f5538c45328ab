"""Encrypts the key of the authority, so that it can be in the registry."""

import json
import os
from pathlib import Path
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from trimast.edge.tls.authority import Authority
from trimast.edge.tls.files import AUTHORITY_FILE, SEAL_FILE, TlsFilesRefused

KEY_BYTES: Final = 32
_NONCE_BYTES: Final = 12


class Seal:
    """Encrypts secrets with a 32-byte key that only the masters have, each in a file."""

    def __init__(self, key: bytes) -> None:
        self.key: Final = key
        self._cipher = AESGCM(key)

    @classmethod
    def in_folder(cls, folder: Path) -> "Seal":
        """Load the seal from an identity directory, or raise TlsFilesRefused."""
        path = folder / SEAL_FILE
        try:
            key = path.read_bytes()
        except OSError as error:
            raise TlsFilesRefused(f"{path} cannot be read: {error.strerror}") from error
        if len(key) != KEY_BYTES:
            raise TlsFilesRefused(f"{path} is damaged: copy it from another master")
        return cls(key)

    def close(self, secret: bytes) -> bytes:
        nonce = os.urandom(_NONCE_BYTES)
        return nonce + self._cipher.encrypt(nonce, secret, None)

    def open(self, sealed: bytes) -> bytes:
        """Decrypt a secret. Raise TlsFilesRefused if another key has sealed it."""
        try:
            return self._cipher.decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], None)
        except (InvalidTag, ValueError) as error:
            raise TlsFilesRefused(
                f"{SEAL_FILE} is not that of this cluster: copy it from another master"
            ) from error


def sealed_authority(authority: Authority, seal: Seal) -> tuple[bytes, bytes]:
    """Return the certificate and the encrypted key of the authority."""
    return authority.certificate_pem, seal.close(authority.key_pem)


def authority_to_json(certificate_pem: bytes, sealed_key: bytes) -> bytes:
    """Return the contents of AUTHORITY_FILE."""
    certificate = certificate_pem.decode("ascii")
    return json.dumps({"certificate": certificate, "sealed_key": sealed_key.hex()}).encode()


def read_authority(folder: Path) -> tuple[bytes, bytes] | None:
    """Return the certificate and the encrypted key, or None if there is no usable file."""
    try:
        document = json.loads((folder / AUTHORITY_FILE).read_bytes())
        return document["certificate"].encode("ascii"), bytes.fromhex(document["sealed_key"])
    except (OSError, ValueError, KeyError, TypeError):
        return None
