"""Names of the files in an identity directory."""

from typing import Final

CA_FILE: Final = "ca.pem"
CERTIFICATE_FILE: Final = "cert.pem"
KEY_FILE: Final = "key.pem"
MASTERS_FILE: Final = "masters.json"
"""Addresses of the masters, by id."""
SEAL_FILE: Final = "registry.key"
"""Decrypts the key of the authority, which is in the registry. Only masters have it."""
FOUNDING_FILE: Final = "founding"
"""The initial access records of a new cluster. Removed once the registry has them."""
AUTHORITY_FILE: Final = "authority.json"
"""A copy of the authority in the registry, with which a master renews its own certificate."""


class TlsFilesRefused(Exception):
    """A certificate file is invalid. The message gives the file, the reason and the remedy."""
