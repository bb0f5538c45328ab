"""TLS for clients without `cryptography`, which takes longer to import than a command may run."""

import ssl
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from trimast.auth.identity_directory import CA_FILE, CERTIFICATE_FILE, KEY_FILE


def context_trusting(authorities_pem: bytes) -> ssl.SSLContext:
    """Return a client context that trusts these CAs and has no client certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.load_verify_locations(cadata=authorities_pem.decode("ascii"))
    return context


@dataclass(frozen=True, slots=True)
class ClientCertificate:
    """The certificate in a directory, without renewal; see `OwnIdentity` for that."""

    directory: Path

    def client_context(self) -> ssl.SSLContext:
        """Return the TLS context, or raise OSError if a file is missing or invalid."""
        return _context_of(self.directory, (self.directory / CERTIFICATE_FILE).stat().st_mtime_ns)


@cache
def _context_of(directory: Path, _written_ns: int) -> ssl.SSLContext:
    """Load the TLS context. The modification time invalidates the cache after a renewal."""
    context = context_trusting((directory / CA_FILE).read_bytes())
    context.load_cert_chain(directory / CERTIFICATE_FILE, directory / KEY_FILE)
    return context
