"""Carries one TCP connection over a WebSocket. Both ends of the tunnel run the same code.

Binary messages are data. The text message `eof` closes one direction, and `eof-received` confirms
it. Neither end closes the WebSocket before it has both, because closing has a timeout, which would
drop the data that a slow reader has yet to take. After `reset`, or if the WebSocket closes before
`eof`, the TCP connection is reset, so that a truncated stream never looks complete.
"""

import asyncio
import socket
import struct
from contextlib import suppress
from typing import Final

from aiohttp import ClientError, ClientWebSocketResponse, WSMsgType, web

from trimast.net.tcp_keepalive import enable_keepalive

CHUNK_BYTES: Final = 64 * 1024
MESSAGE_BYTES_MAX: Final = 2 * CHUNK_BYTES
KEEPALIVE_IDLE_S: Final = 30
CLOSE_MAX_S: Final = 5.0
_EOF: Final = "eof"
_EOF_RECEIVED: Final = "eof-received"
_RESET: Final = "reset"
_NO_LINGER: Final = struct.pack("ii", 1, 0)
"""The value of `SO_LINGER` with which closing a socket resets its connection."""

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Tunnel:
    """One end of a tunnel, with backpressure in both directions."""

    def __init__(
        self, peer: web.WebSocketResponse | ClientWebSocketResponse, streams: Streams
    ) -> None:
        self._peer = peer
        self._reader, self._writer = streams
        self._has_received_all = False

    async def run(self) -> None:
        """Relay data until both directions have finished or one fails, then close both sides."""
        sending = asyncio.create_task(self._send())
        try:
            self._configure_sockets()
            await self._receive()
        except OSError, ClientError:
            # A server may respond and close before it has read the whole request.
            await asyncio.wait([sending], timeout=CLOSE_MAX_S)
        finally:
            sending.cancel()
            self._close_connection()
        with suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_MAX_S):
                await self._peer.close()

    def _configure_sockets(self) -> None:
        if not self._writer.is_closing():
            # `drain` then leaves nothing in this process, so closing never has to wait.
            self._writer.transport.set_write_buffer_limits(0)
        connection = self._peer.get_extra_info("socket")
        if connection is not None:
            # Pings, or a limit for unacknowledged data, would take a slow reader for a dead peer.
            enable_keepalive(connection, idle_s=KEEPALIVE_IDLE_S, unacknowledged_max_ms=0)

    async def _send(self) -> None:
        last_message = _EOF
        try:
            while data := await self._reader.read(CHUNK_BYTES):
                await self._peer.send_bytes(data)
        except OSError, ClientError:
            last_message = _RESET
        with suppress(OSError, ClientError):
            await self._peer.send_str(last_message)

    async def _receive(self) -> None:
        """Write what the peer sends. Unknown messages are ignored: a newer peer may send them."""
        has_delivered_all = False
        async for message in self._peer:
            if message.type is WSMsgType.BINARY:
                self._require_writable()
                self._writer.write(message.data)
                await self._writer.drain()
            elif message.data == _EOF:
                self._require_writable()
                self._has_received_all = True
                self._writer.write_eof()
                await self._peer.send_str(_EOF_RECEIVED)
            elif message.data == _EOF_RECEIVED:
                has_delivered_all = True
            elif message.data == _RESET:
                return
            if self._has_received_all and has_delivered_all:
                return

    def _require_writable(self) -> None:
        if self._has_received_all or self._writer.is_closing():
            raise BrokenPipeError

    def _close_connection(self) -> None:
        if not self._has_received_all and not self._writer.is_closing():
            connection = self._writer.get_extra_info("socket")
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
        self._writer.transport.abort()
