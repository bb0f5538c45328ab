"""A TLS 1.3 connection without a socket: bytes in, bytes out."""

import ssl
from enum import StrEnum
from typing import Final, cast

from trimast.model.identity import Identity, identity_from_uris

_READ_BYTES: Final = 256 * 1024
_ALERT: Final = 0x15
_HANDSHAKE: Final = 0x16
_MAJOR_VERSION: Final = 0x03
_PROTOCOL_VERSION_ALERT: Final = bytes.fromhex("15030300020246")
"""The fatal alert `protocol_version`, which is the response to a plaintext client."""
_NOT_YET_VALID: Final = 9
_EXPIRED: Final = 10
_NOT_FROM_OUR_AUTHORITY: Final = {7, 18, 19, 20, 21}
"""OpenSSL's codes for a bad signature, a self-signed certificate and an unknown issuer."""


class TlsFailure(StrEnum):
    """The reasons for which TLS fails. The values are metric labels."""

    PLAINTEXT = "tls_plaintext"
    UNEXPECTED = "tls_unexpected"
    UNKNOWN_AUTHORITY = "tls_unknown_authority"
    CERTIFICATE_EXPIRED = "tls_certificate_expired"
    CERTIFICATE_NOT_YET_VALID = "tls_certificate_not_yet_valid"
    CERTIFICATE_MISSING = "tls_certificate_missing"
    CERTIFICATE_REFUSED = "tls_certificate_refused"
    WRONG_IDENTITY = "tls_wrong_identity"
    REFUSED_BY_PEER = "tls_refused_by_peer"
    BROKEN = "tls_broken"


class TlsFailed(Exception):
    def __init__(self, failure: TlsFailure, detail: str) -> None:
        super().__init__(detail)
        self.failure: Final = failure


class TlsChannel:
    """Encrypts and decrypts the bytes of one session.

    Attributes:
        is_open: Whether this side has completed the handshake. The client completes it before the
            server has checked the client's certificate.
        is_closed_by_peer: Whether the peer has closed the connection.
    """

    def __init__(self, context: ssl.SSLContext, *, is_client: bool) -> None:
        self._incoming = ssl.MemoryBIO()
        self._send_queue = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._send_queue, server_side=not is_client)
        self._has_received = False
        self.is_open = False
        self.is_closed_by_peer = False

    @property
    def peer(self) -> Identity | None:
        """The identity in the peer's certificate, or None if it has none."""
        try:
            certificate = self._tls.getpeercert() or {}
        except ValueError:
            # Signed by our authority, but its names cannot be parsed.
            return None
        names = cast(tuple[tuple[str, str], ...], certificate.get("subjectAltName", ()))
        return identity_from_uris(name for kind, name in names if kind == "URI")

    @property
    def certificate(self) -> bytes:
        """The peer's certificate in DER format."""
        return self._tls.getpeercert(binary_form=True) or b""

    def begin(self) -> None:
        """Start the handshake: `to_send` returns the first message."""
        self._do_handshake()

    def receive(self, data: bytes) -> bytes:
        """Return the data that could be decrypted.

        Raises:
            TlsFailed: The connection is broken. `to_send` returns the alert for the peer.
        """
        if not self._has_received:
            self._has_received = True
            if data[0] not in (_ALERT, _HANDSHAKE):
                self._send_queue.write(_PROTOCOL_VERSION_ALERT)
                raise TlsFailed(TlsFailure.PLAINTEXT, "this replica requires TLS")
        self._incoming.write(data)
        try:
            if not self.is_open:
                self._do_handshake()
            if not self.is_open:
                return b""
            return self._read()
        except ssl.SSLError as error:
            raise _classify_error(error) from error

    def encrypt(self, data: bytes) -> None:
        """Encrypt data for `to_send`."""
        left = memoryview(data)
        while left:
            # Each call encrypts one record.
            left = left[self._tls.write(left) :]

    def to_send(self) -> bytes:
        return self._send_queue.read()

    def _do_handshake(self) -> None:
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return
        self.is_open = True

    def _read(self) -> bytes:
        pieces: list[bytes] = []
        try:
            while piece := self._tls.read(_READ_BYTES):
                pieces.append(piece)
            self.is_closed_by_peer = True
        except ssl.SSLWantReadError:
            pass
        return b"".join(pieces)


def looks_like_tls(data: bytes) -> bool:
    """Return whether the first bytes of a connection are a TLS handshake or alert.

    No plaintext session starts with these bytes, since they would be a far too large frame length.
    """
    return len(data) >= 2 and data[0] in (_ALERT, _HANDSHAKE) and data[1] == _MAJOR_VERSION


def _classify_error(error: ssl.SSLError) -> TlsFailed:
    reason = error.reason or type(error).__name__
    if isinstance(error, ssl.SSLCertVerificationError):
        return TlsFailed(_failed_verification(error.verify_code), error.verify_message)
    if reason == "PEER_DID_NOT_RETURN_A_CERTIFICATE":
        return TlsFailed(TlsFailure.CERTIFICATE_MISSING, "the peer presented no certificate")
    if "ALERT" in reason:
        return TlsFailed(TlsFailure.REFUSED_BY_PEER, reason)
    return TlsFailed(TlsFailure.BROKEN, reason)


def _failed_verification(code: int) -> TlsFailure:
    if code == _EXPIRED:
        return TlsFailure.CERTIFICATE_EXPIRED
    if code == _NOT_YET_VALID:
        return TlsFailure.CERTIFICATE_NOT_YET_VALID
    if code in _NOT_FROM_OUR_AUTHORITY:
        return TlsFailure.UNKNOWN_AUTHORITY
    return TlsFailure.CERTIFICATE_REFUSED
