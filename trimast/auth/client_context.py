"""Builds TLS contexts for clients.

This module avoids `cryptography`, whose import takes longer than a whole command should.
"""

import ssl
from functools import cache
from pathlib import Path
from typing import NamedTuple

from trimast.auth.identity_directory import CA_FILE, CERTIFICATE_FILE, KEY_FILE
from trimast.auth.pinned_keys import pin_keys


def context_trusting(
    authorities_pem: bytes, protocol: ssl._SSLMethod = ssl.PROTOCOL_TLS_CLIENT
) -> ssl.SSLContext:
    """Return a context that trusts exactly these CAs and has no certificate of its own."""
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    # An intermediate CA is trusted without its root, as gRPC, Go and curl do by default.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_verify_locations(cadata=authorities_pem.decode("ascii"))
    return context


def unverified_context() -> ssl.SSLContext:
    """Return a context that accepts any server. Send no secret through it."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


class ClientCertificate(NamedTuple):
    """The certificate in a directory, without renewal; see `OwnIdentity` for that."""

    directory: Path

    def client_context(self, *, pins_keys: bool = False) -> ssl.SSLContext:
        """Return the TLS context, or raise OSError if a file is missing or invalid."""
        written_ns = (self.directory / CERTIFICATE_FILE).stat().st_mtime_ns
        return _context_of(self.directory, written_ns, pins_keys=pins_keys)


@cache
def _context_of(directory: Path, _written_ns: int, *, pins_keys: bool) -> ssl.SSLContext:
    """Load the TLS context. The modification time invalidates the cache after a renewal."""
    context = context_trusting((directory / CA_FILE).read_bytes())
    context.load_cert_chain(directory / CERTIFICATE_FILE, directory / KEY_FILE)
    if pins_keys:
        pin_keys(context)
    return context
