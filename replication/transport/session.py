"""A connection between two replicas that carries length-prefixed frames in order."""

import asyncio
import errno
import socket
from typing import Final, Protocol, cast

from trimast.model.addresses import join_host_port
from trimast.model.identity import Identity
from trimast.net.tcp_keepalive import enable_keepalive
from trimast.replication.transport.tls_channel import (
    TlsChannel,
    TlsFailed,
    TlsFailure,
    looks_like_tls,
)
from trimast.replication.transport.wire import FRAME_BYTES_MAX

_LENGTH_BYTES: Final = 4
HANDSHAKE_FRAME_BYTES_MAX: Final = 1024
"""The maximum frame size during the handshake, which limits the memory of unknown clients."""
_TCP_USER_TIMEOUT_MS: Final = 3_000
_KEEPALIVE_IDLE_S: Final = 2
_GONE: Final = {errno.ECONNRESET, errno.EPIPE, errno.ECONNABORTED}


class SessionOwner(Protocol):
    def connection_made(self, session: Session) -> None: ...

    def ready(self, session: Session) -> None:
        """Start the handshake. With TLS, the certificates have been exchanged and verified."""

    def tls_failed(self, session: Session, failure: TlsFailure, detail: str) -> None: ...

    def frame_received(self, session: Session, frame: bytes) -> None: ...

    def frames_received(self, session: Session) -> None:
        """Handle the end of a batch of frames that arrived together."""

    def frame_too_large(self, session: Session, size_bytes: int) -> None: ...

    def connection_lost(self, session: Session) -> None: ...


class Session(asyncio.Protocol):
    """A connection to one peer.

    Attributes:
        peer: The peer's id, which the owner sets after the handshake.
        dialed: The id of the peer that was dialed, or None if the connection was accepted.
        greeted: The id of the peer to which a hello was sent, or None.
        hello_disk_id: The id of this replica's disk in that hello.
        closed_by_peer: Whether the peer or its kernel closed the connection.
        ended: Set when the connection is closed.
    """

    def __init__(
        self, owner: SessionOwner, *, outbound_bytes_max: int, tls: TlsChannel | None = None
    ) -> None:
        self._owner = owner
        self._tls = tls
        self._is_ready = False
        self._outbound_bytes_max = outbound_bytes_max
        self._transport: asyncio.Transport | None = None
        self._received = bytearray()
        self._is_aborted = False
        self.peer: str | None = None
        self.dialed: str | None = None
        self.greeted: str | None = None
        self.hello_disk_id = ""
        self.closed_by_peer = False
        self.ended = asyncio.Event()

    @property
    def is_connected(self) -> bool:
        return self._transport is not None

    @property
    def address(self) -> str:
        name = None if self._transport is None else self._transport.get_extra_info("peername")
        if name is None:
            return "unknown"
        return join_host_port(name[0], name[1])

    @property
    def transport(self) -> asyncio.Transport | None:
        return self._transport

    @property
    def tls(self) -> TlsChannel | None:
        return self._tls

    @property
    def peer_identity(self) -> Identity | None:
        if self._tls is None:
            return None
        return self._tls.peer

    def send(self, frame: bytes) -> None:
        """Send a frame, or abort the session if too much data is waiting for a slow reader."""
        if self._transport is None or self._is_aborted:
            return
        data = len(frame).to_bytes(_LENGTH_BYTES, "big") + frame
        if self._tls is None:
            self._transport.write(data)
        else:
            self._tls.encrypt(data)
            self._transport.write(self._tls.to_send())
        if self._transport.get_write_buffer_size() > self._outbound_bytes_max:
            self.abort()

    def close(self) -> None:
        """Close after all data was sent. Nothing more is received."""
        self._is_aborted = True
        if self._transport is not None:
            self._transport.close()

    def abort(self) -> None:
        """Close immediately, dropping unsent data. `ended` is set in a later loop iteration."""
        self._is_aborted = True
        if self._transport is not None:
            self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if self._is_aborted:
            self._transport.abort()
            return
        connection = self._transport.get_extra_info("socket")
        # asyncio sets this only for outgoing connections. Without it, a second small message waits
        # up to 40 ms for the acknowledgement of the first.
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        enable_keepalive(
            connection, idle_s=_KEEPALIVE_IDLE_S, unacknowledged_max_ms=_TCP_USER_TIMEOUT_MS
        )
        self._owner.connection_made(self)
        if self._transport.is_closing():
            return
        if self._tls is None:
            self._owner.ready(self)
        elif self.dialed is not None:
            self._tls.begin()
            self._transport.write(self._tls.to_send())

    def data_received(self, data: bytes) -> None:
        if self._is_aborted:
            return
        if self._tls is not None:
            self._decrypt(self._tls, data)
        elif self.peer is None and not self._received and looks_like_tls(data):
            self._owner.tls_failed(self, TlsFailure.UNEXPECTED, "this replica does not use TLS")
        else:
            self._parse_frames(data)

    def _decrypt(self, tls: TlsChannel, data: bytes) -> None:
        assert self._transport is not None
        try:
            data = tls.receive(data)
        except TlsFailed as error:
            # Send the TLS alert that tells the peer the reason.
            self._transport.write(tls.to_send())
            self._owner.tls_failed(self, error.failure, str(error))
            return
        self._transport.write(tls.to_send())
        if tls.is_open and not self._is_ready:
            self._is_ready = True
            self._owner.ready(self)
        self._parse_frames(data)
        if tls.is_closed_by_peer and not self._is_aborted:
            self.eof_received()
            self._transport.close()

    def _parse_frames(self, data: bytes) -> None:
        received = self._received
        received += data
        start = 0
        while not self._is_aborted and len(received) - start >= _LENGTH_BYTES:
            body = start + _LENGTH_BYTES
            size_bytes = int.from_bytes(received[start:body], "big")
            limit = HANDSHAKE_FRAME_BYTES_MAX if self.peer is None else FRAME_BYTES_MAX
            if size_bytes > limit:
                self._owner.frame_too_large(self, size_bytes)
                break
            if len(received) - body < size_bytes:
                break
            start = body + size_bytes
            self._owner.frame_received(self, bytes(received[body:start]))
        if start:
            del received[:start]
            self._owner.frames_received(self)

    def eof_received(self) -> None:
        self.closed_by_peer = not self._is_aborted

    def connection_lost(self, exc: Exception | None) -> None:
        if isinstance(exc, OSError) and exc.errno in _GONE and not self._is_aborted:
            self.closed_by_peer = True
        self._is_aborted = True
        self._owner.connection_lost(self)
        self.ended.set()
