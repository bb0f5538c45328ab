"""Sends requests to a cluster, and reads the responses."""

import asyncio
import contextlib
import io
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final, assert_never

import grpc.aio
from aiohttp import ClientError, ClientSession, ClientTimeout
from yarl import URL

from tests.fuzz.end_to_end.requests import GrpcRequest, HttpRequest, Port, Request
from trimast.local.cluster_file import Master

RESPONSE_TIMEOUT_S: Final = 20.0
"""A request may ask the master to wait for the end of a job."""
STREAM_S: Final = 0.2
"""How long streams are read."""
TEXT_BYTES_MAX: Final = 1_000
_AGENT_STREAM: Final = "/trimast.v1.AgentLink/Connect"
_LATE: Final = "no answer"
_DISCONNECTED: Final = "disconnected"
_OWN_ERROR: Final = "Internal error from Core"
"""gRPC reports this for a message to a stream that the server has closed."""
TEXT_TOO_LONG: Final = "the text of the refusal is too long"
_TOO_LONG: Final = "received metadata size exceeds"
"""gRPC reports this, with a status that means something else."""


@dataclass(frozen=True, slots=True)
class Response:
    """The response to a malformed request.

    Attributes:
        status: of HTTP or gRPC, or why there is none.
    """

    status: str
    text: str = ""

    @property
    def is_internal_error(self) -> bool:
        return self.status in {"500", "UNKNOWN", "INTERNAL", _LATE, TEXT_TOO_LONG}

    @property
    def is_bad(self) -> bool:
        """Return whether this is an internal error, or the server may have crashed."""
        return self.is_internal_error or self.status in {_DISCONNECTED, "UNAVAILABLE"}


class Sender:
    """A client for the ports of a fuzzed cluster.

    Args:
        masters: the leader, and another one.
        agent: `host:port` of its HTTP server.
    """

    def __init__(self, masters: Mapping[Port, Master], agent: str) -> None:
        self._http = {port: master.http for port, master in masters.items()} | {Port.AGENT: agent}
        options = [("grpc.enable_retries", 0), ("grpc.max_send_message_length", -1)]
        self._channels = {
            port: grpc.aio.insecure_channel(master.grpc, options=options)
            for port, master in masters.items()
        }
        self.session = ClientSession(timeout=ClientTimeout(total=RESPONSE_TIMEOUT_S))

    async def close(self) -> None:
        await self.session.close()
        for channel in self._channels.values():
            await channel.close()

    async def send(self, request: Request) -> Response:
        try:
            match request:
                case HttpRequest():
                    return await self._send_http(request)
                case GrpcRequest():
                    return await self._send_grpc(request)
                case _:
                    assert_never(request)
        except TimeoutError:
            return Response(_LATE, f"within {RESPONSE_TIMEOUT_S} s")
        except (ClientError, ConnectionError) as error:
            return Response(_DISCONNECTED, repr(error)[:TEXT_BYTES_MAX])

    def url(self, to: Port, target: str) -> URL:
        return URL(f"http://{self._http[to]}{target}", encoded=True)

    async def _send_http(self, request: HttpRequest) -> Response:
        async with self.session.request(
            request.method,
            self.url(request.to, request.target),
            data=io.BytesIO(request.body) if request.body else None,
            headers=request.headers,
            allow_redirects=False,
        ) as response:
            text = b""
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(STREAM_S):
                    text = await response.content.read(TEXT_BYTES_MAX)
            return Response(str(response.status), text.decode("utf-8", "replace"))

    async def _send_grpc(self, request: GrpcRequest) -> Response:
        channel: Any = self._channels[request.to]
        try:
            if request.has_response_stream:
                await _exchange(channel, request)
            else:
                method = channel.unary_unary(request.method)
                await method(request.messages[0], timeout=RESPONSE_TIMEOUT_S)
        except asyncio.InvalidStateError:
            pass  # The server has closed the stream before it has read everything.
        except grpc.aio.AioRpcError as error:
            return _response_from_error(error)
        return Response("OK")


async def _exchange(channel: Any, request: GrpcRequest) -> None:
    if request.sends_stream:
        call = channel.stream_stream(request.method)(timeout=RESPONSE_TIMEOUT_S)
        # A follower reads nothing after an agent's hello, so flow control may block the rest.
        is_parked = request.to is Port.FOLLOWER and request.method == _AGENT_STREAM
        try:
            async with asyncio.timeout(STREAM_S if is_parked else None):
                for message in request.messages:
                    await call.write(message)
        except TimeoutError:
            call.cancel()
            return
    else:
        method = channel.unary_stream(request.method)
        call = method(request.messages[0], timeout=RESPONSE_TIMEOUT_S)
    try:
        async with asyncio.timeout(STREAM_S):
            async for _ in call:
                pass
    except TimeoutError:
        call.cancel()


def _response_from_error(error: grpc.aio.AioRpcError) -> Response:
    details = error.details() or ""
    if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
        return Response(_LATE, details)
    if _TOO_LONG in details:
        return Response(TEXT_TOO_LONG, details)
    status = _DISCONNECTED if details == _OWN_ERROR else error.code().name
    return Response(status, details[:TEXT_BYTES_MAX])
