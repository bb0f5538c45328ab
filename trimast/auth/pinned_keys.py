"""TLS connections that accept only the server with a given public key.

The certificates of all agents share one DNS name, and a revoked agent may return under its old id.
So only the key identifies an agent, and the masters name it together with the agent's address.

The expected key is encoded in the server name of a connection. Every HTTP library passes that name
on, so one context serves all agents, and the check precedes the first byte of a request.
"""

import ssl
from hashlib import sha256
from typing import Final

_LABEL_CHARS: Final = 32
_NO_KEY: Final = "revoked.key.trimast"
_FIELDS_BEFORE_KEY: Final = 6
"""Version, serial number, algorithm, issuer, validity and subject: RFC 5280, section 4.1."""
_LONG_LENGTH: Final = 0x80


def server_name_for(key: str) -> str:
    """Return the server name that pins a key, given its hexadecimal SHA-256; "" accepts nobody."""
    if not key:
        return _NO_KEY
    return f"{key[:_LABEL_CHARS]}.{key[_LABEL_CHARS:]}.key.trimast"


def pin_keys(context: ssl.SSLContext) -> None:
    """Make a client context verify keys instead of host names. It still verifies the chain."""
    context.check_hostname = False
    context.sslsocket_class = _PinnedSocket
    context.sslobject_class = _PinnedObject


class _PinnedSocket(ssl.SSLSocket):
    def do_handshake(self, block: bool = False) -> None:
        super().do_handshake(block)
        _check_key(self)


class _PinnedObject(ssl.SSLObject):
    def do_handshake(self) -> None:
        super().do_handshake()
        _check_key(self)


def _check_key(connection: ssl.SSLSocket | ssl.SSLObject) -> None:
    if connection.server_hostname == _NO_KEY:
        raise ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, "this agent was revoked")
    certificate = connection.getpeercert(binary_form=True)
    assert certificate is not None, "a client context requires a certificate"
    key = sha256(_public_key_in(certificate)).hexdigest()
    if connection.server_hostname != server_name_for(key):
        reason = "another machine responds at the address of this agent; see: trimast agents"
        raise ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, reason)


def _public_key_in(certificate: bytes) -> bytes:
    """Return the SubjectPublicKeyInfo of a DER certificate that the cluster has signed.

    `ssl` does not expose the key, and `cryptography` takes longer to import than a command may run.
    """
    signed_part = _find_contents(certificate, 0).start
    offset = _find_contents(certificate, signed_part).start
    for _ in range(_FIELDS_BEFORE_KEY):
        offset = _find_contents(certificate, offset).stop
    return certificate[offset : _find_contents(certificate, offset).stop]


def _find_contents(der: bytes, offset: int) -> range:
    """Return the positions of the contents of the element at `offset`. Source: X.690, 8.1.3."""
    length = der[offset + 1]
    start = offset + 2
    if length >= _LONG_LENGTH:
        length_bytes = length - _LONG_LENGTH
        length = int.from_bytes(der[start : start + length_bytes])
        start += length_bytes
    return range(start, start + length)
