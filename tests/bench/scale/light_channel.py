"""A gRPC client channel that is light enough for thousands of connections in one process.

It speaks just enough HTTP/2 (RFC 9113) for unary and bidirectional calls to a trusted server, and
has those methods of `grpc.aio.Channel` that generated stubs and agents use. It decodes no headers:
every call that ends early has the status UNAVAILABLE.
"""

import asyncio
import errno
import socket
import ssl
from collections import deque
from collections.abc import Callable
from functools import cache
from struct import Struct
from typing import Any, Final, Self

import grpc.aio

from trimast.model.addresses import split_host_port
from trimast.model.identity import MASTER_HOST
from trimast.net.tcp_keepalive import enable_keepalive

_DATA, _HEADERS, _RESET, _SETTINGS, _PING, _WINDOW_UPDATE = 0, 1, 3, 4, 6, 8
_END_STREAM = _ACK = 1
_END_HEADERS: Final = 4
_FRAME_BYTES_MAX: Final = 16_384
_FIRST_WINDOW: Final = 65_535
_DEFERRED_S: Final = 5.0
_CLOSED_PER_S: Final = 200
_OWN_WINDOW: Final = 2**30
_INITIAL_WINDOW_SIZE: Final = 4
_HEAD: Final = Struct(">IBI")
"""Length and type, flags, and the stream."""
_SETTING: Final = Struct(">HI")
_PREFIX: Final = Struct(">BI")


def _frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return _HEAD.pack(len(payload) << 8 | kind, flags, stream) + payload


_PREFACE: Final = (
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
    + _frame(_SETTINGS, 0, 0, _SETTING.pack(_INITIAL_WINDOW_SIZE, _OWN_WINDOW))
    + _frame(_WINDOW_UPDATE, 0, 0, _OWN_WINDOW.to_bytes(4))
)


@cache
def _encode_headers(path: str) -> bytes:
    """Return literals of HPACK, for names and values of less than 127 bytes."""
    fields = {":method": "POST", ":scheme": "http", ":path": path, ":authority": MASTER_HOST}
    fields |= {"content-type": "application/grpc", "te": "trailers"}
    pairs = ((name.encode(), value.encode()) for name, value in fields.items())
    return b"".join(b"\0%c%b%c%b" % (len(name), name, len(text), text) for name, text in pairs)


def _unavailable(reason: str) -> grpc.aio.AioRpcError:
    none = grpc.aio.Metadata()
    return grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, none, none, reason)


_closed_ports: Final[dict[tuple[str, int], asyncio.Task[None]]] = {}
"""The attempts to reach a dead master fail only when it is back. They would cost it nothing, but
they would take half of a core from the others."""


async def _wait_for_port(address: tuple[str, int]) -> None:
    while True:
        await asyncio.sleep(0.2)
        with socket.socket() as probe:
            if not probe.connect_ex(address):
                del _closed_ports[address]
                return


class LightCall:
    """One HTTP/2 stream, as an asynchronous iterator of messages."""

    def __init__(self, channel: LightChannel, number: int, decode: Callable[[bytes], Any]) -> None:
        self.number = number
        self.sent_bytes = 0
        """What has been sent beyond the server's updates of the window."""
        self.unsent = b""
        self.is_last_sent = False
        self._channel = channel
        self._decode = decode
        self._received = b""
        self._messages: deque[bytes] = deque()
        self._end: str | None = None
        self._waiter: asyncio.Future[None] | None = None

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Any:
        while not self._messages:
            if self._end is not None:
                raise _unavailable(self._end)
            self._waiter = asyncio.get_running_loop().create_future()
            await self._waiter
        return self._decode(self._messages.popleft())

    async def write(self, message: Any) -> None:
        data = message.SerializeToString()
        self.unsent += _PREFIX.pack(0, len(data)) + data
        self._channel.flush(self)

    def cancel(self) -> None:
        self._channel.reset(self)
        self.end("cancelled")

    def receive(self, data: bytes) -> None:
        data = self._received + data
        while len(data) >= 5 and len(data) >= (end := 5 + _PREFIX.unpack_from(data)[1]):
            self._messages.append(data[5:end])
            data = data[end:]
        self._received = data
        self._wake()

    def end(self, reason: str) -> None:
        self._end = self._end or reason
        self._wake()

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)


_handshakes: Final = asyncio.Semaphore(32)
"""Real agents have a CPU each. Thousands of handshakes in one process would all time out."""
_connected: Final[set[LightChannel]] = set()


async def until_handshakes_begun() -> None:
    """Wait until no earlier connection waits for its turn."""
    async with _handshakes:
        pass


def defer_closing(address: str) -> None:
    """Stop watching the connections to a master that is about to be killed.

    Real agents notice its death on thousands of machines. Here, that would take the cores away from
    the election. An agent that sends anything notices at once, and the idle ones a little later.
    """
    destination = split_host_port(address)
    channels = [channel for channel in _connected if channel.address == destination]
    loop = asyncio.get_running_loop()
    for position, channel in enumerate(channels):
        channel.pause()
        loop.call_later(_DEFERRED_S + position / _CLOSED_PER_S, channel.resume)


class LightChannel(asyncio.Protocol):
    """One connection at a time, which is opened by the first call.

    Args:
        source: The local IP address, or None for any.
    """

    def __init__(self, address: str, tls: ssl.SSLContext | None, source: str | None) -> None:
        self.address = split_host_port(address)
        self._tls = tls
        self._source = None if source is None else (source, 0)
        self._paused: asyncio.Transport | None = None
        self._transport: asyncio.Transport | None = None
        self._connecting: asyncio.Task[None] | None = None
        self._calls: dict[int, LightCall] = {}
        self._next_number = 1
        self._pending = [_PREFACE]
        self._received = b""
        self._window = self._stream_window = _FIRST_WINDOW

    def stream_stream(self, path: str, response_deserializer: Any, **_: Any) -> Any:
        return lambda: self._begin(path, response_deserializer)

    unary_stream = stream_unary = stream_stream

    def unary_unary(self, path: str, response_deserializer: Any, **_: Any) -> Any:
        async def invoke(request: Any, timeout: float | None = None) -> Any:  # noqa: ASYNC109
            call = self._begin(path, response_deserializer)
            call.is_last_sent = True
            try:
                await call.write(request)
                async with asyncio.timeout(timeout):
                    return await anext(call)
            except TimeoutError:
                raise _unavailable("no response in time") from None
            finally:
                call.cancel()

        return invoke

    def get_state(self) -> grpc.ChannelConnectivity:
        states = grpc.ChannelConnectivity
        return states.IDLE if self._transport is None else states.READY

    async def close(self) -> None:
        if self._connecting is not None:
            self._connecting.cancel()
        if self._transport is not None:
            self._transport.abort()

    def pause(self) -> None:
        """Ignore the socket until `resume` is called, or something is sent."""
        transport: Any = self._transport
        if transport is None or transport.is_closing():
            return
        if self._tls is not None:  # A paused TLS transport would still read from its socket.
            transport = transport._ssl_protocol._transport
        if transport is not None:
            transport.pause_reading()
            self._paused = transport

    def resume(self) -> None:
        if self._paused is not None:
            self._paused.resume_reading()
        self._paused = None

    def flush(self, call: LightCall) -> None:
        """Send as much of a call's data as flow control allows."""
        while call.unsent and call.number in self._calls:
            size = min(_FRAME_BYTES_MAX, self._window, self._stream_window - call.sent_bytes)
            if size <= 0:
                return
            data, call.unsent = call.unsent[:size], call.unsent[size:]
            self._window -= len(data)
            call.sent_bytes += len(data)
            flags = _END_STREAM * (call.is_last_sent and not call.unsent)
            self._send(_frame(_DATA, flags, call.number, data))

    def reset(self, call: LightCall) -> None:
        if self._calls.get(call.number) is call:
            del self._calls[call.number]
            self._send(_frame(_RESET, 0, call.number, (8).to_bytes(4)))

    def _begin(self, path: str, decode: Callable[[bytes], Any]) -> LightCall:
        call = self._calls[self._next_number] = LightCall(self, self._next_number, decode)
        self._next_number += 2
        self._send(_frame(_HEADERS, _END_HEADERS, call.number, _encode_headers(path)))
        if self._transport is None and self._connecting is None:
            self._connecting = asyncio.create_task(self._connect())
        return call

    def _send(self, data: bytes) -> None:
        self.resume()
        if self._transport is None:
            self._pending.append(data)
        elif not self._transport.is_closing():
            self._transport.write(data)

    async def _connect(self) -> None:
        name, loop = MASTER_HOST if self._tls else None, asyncio.get_running_loop()
        try:
            if self.address in _closed_ports:
                await asyncio.shield(_closed_ports[self.address])
                raise ConnectionRefusedError
            async with _handshakes:
                if self.address in _closed_ports:
                    raise ConnectionRefusedError
                await loop.create_connection(
                    lambda: self,
                    *self.address,
                    ssl=self._tls,
                    server_hostname=name,
                    local_addr=self._source,
                )
        except OSError as error:
            if error.errno == errno.ECONNREFUSED and self.address not in _closed_ports:
                _closed_ports[self.address] = asyncio.create_task(_wait_for_port(self.address))
            self.connection_lost(error)

    def connection_made(self, transport: Any) -> None:
        self._transport, self._connecting = transport, None
        _connected.add(self)
        enable_keepalive(transport.get_extra_info("socket"))
        transport.max_size = 16_384  # asyncio would allocate 256 KiB for each read.
        transport.write(b"".join(self._pending))

    def connection_lost(self, error: Exception | None) -> None:
        for call in self._calls.values():
            call.end(f"the connection is closed: {type(error).__name__}")
        _connected.discard(self)
        self._paused = None
        self._transport = self._connecting = None
        self._calls, self._pending, self._received, self._next_number = {}, [_PREFACE], b"", 1
        self._window = self._stream_window = _FIRST_WINDOW

    def data_received(self, data: bytes) -> None:
        data, at = self._received + data, 0
        while len(data) - at >= _HEAD.size:
            head, flags, number = _HEAD.unpack_from(data, at)
            end = at + _HEAD.size + (head >> 8)
            if end > len(data):
                break
            self._on_frame(head & 255, flags, number, data[at + _HEAD.size : end])
            at = end
        self._received = data[at:]

    def _on_frame(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        call = self._calls.get(number)
        if kind == _DATA and call is not None:
            call.receive(payload)
        elif call is not None and (kind == _RESET or (kind == _HEADERS and flags & _END_STREAM)):
            self.reset(call) if kind == _HEADERS else self._calls.pop(number)
            call.end("the master has ended the call")
        elif kind == _PING and not flags & _ACK:
            self._send(_frame(_PING, _ACK, 0, payload))
        elif kind == _SETTINGS and not flags & _ACK:
            settings = dict(_SETTING.iter_unpack(payload))
            self._stream_window = settings.get(_INITIAL_WINDOW_SIZE, self._stream_window)
            self._send(_frame(_SETTINGS, _ACK, 0))
        elif kind == _WINDOW_UPDATE and not number:
            self._window += int.from_bytes(payload)
        elif kind == _WINDOW_UPDATE and call is not None:
            call.sent_bytes -= int.from_bytes(payload)
        if kind in (_SETTINGS, _WINDOW_UPDATE):
            for each in self._calls.values():
                self.flush(each)
