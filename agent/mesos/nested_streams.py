"""Streams input and output of nested containers over HTTP."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any, Final, Protocol

from aiohttp import ClientError, web

from trimast.agent.mesos.content_types import ResponseFormat, call_from_record
from trimast.agent.mesos.nested_containers import OutputChunk
from trimast.mesos.calls import Refusal, encoded
from trimast.mesos.recordio import BadRecord, RecordReader, to_record
from trimast.net.grpc.messages import BadMessage
from trimast.net.server.http_server import is_client_connected
from trimast.protos.mesos.v1.agent import agent_pb2

HEARTBEAT_S: Final = 30.0
CONNECTION_CHECK_S: Final = 0.5
"""The interval at which an idle stream checks whether its connection has closed."""
RECORD_BYTES_MAX: Final = 4 * 1024 * 1024

_IO = agent_pb2.ProcessIO
_Input = agent_pb2.Call.AttachContainerInput
_KINDS: Final = {"stdout": _IO.Data.STDOUT, "stderr": _IO.Data.STDERR}


class Output(Protocol):
    async def next(self) -> OutputChunk | None:
        """Return the next chunk, or None at the end of the output."""

    def close(self) -> None: ...


class Input(Protocol):
    async def write(self, data: bytes) -> None:
        """Write input. Raises OSError."""

    def resize(self, rows: int, columns: int) -> None: ...

    def end_input(self) -> None: ...


async def stream_output(
    request: web.Request, output: Output, response_format: ResponseFormat
) -> tuple[web.StreamResponse, asyncio.Task[None]]:
    """Return the open response, and a task that runs until EOF or a disconnect."""
    response = web.StreamResponse(headers=response_format.stream_headers)
    try:
        await response.prepare(request)
    except BaseException:
        output.close()
        raise
    return response, asyncio.create_task(
        _serve_output(request, response, output, response_format.record_type)
    )


async def forward_input(
    target: Input, ended: asyncio.Future[Any], calls: AsyncIterator[agent_pb2.Call]
) -> None:
    """Forward input until the request ends or the container exits. Raises Refusal."""
    feeding = asyncio.create_task(_feed(target, calls))
    await asyncio.wait({feeding, ended}, return_when=asyncio.FIRST_COMPLETED)
    if feeding.done():
        feeding.result()
        return
    feeding.cancel()
    with suppress(asyncio.CancelledError):
        await feeding


async def read_calls(request: web.Request, record_type: str) -> AsyncIterator[agent_pb2.Call]:
    """Yield the calls of a streaming request. Raises Refusal for an invalid record."""
    reader = RecordReader(bytes_max=RECORD_BYTES_MAX)
    try:
        while data := await request.content.readany():
            for record in reader.feed(data):
                yield call_from_record(record, record_type)
    except (BadRecord, BadMessage) as error:
        raise Refusal(400, str(error)) from None
    if not reader.is_between_records:
        raise Refusal(400, "The stream ends within a record")


async def _feed(target: Input, calls: AsyncIterator[agent_pb2.Call]) -> None:
    async for call in calls:
        message = call.attach_container_input
        if message.type != _Input.PROCESS_IO:
            raise Refusal(400, "Expecting 'attach_container_input.type' to be PROCESS_IO")
        received = message.process_io
        if received.type == _IO.CONTROL:
            if received.control.type == _IO.Control.TTY_INFO:
                size = received.control.tty_info.window_size
                target.resize(size.rows, size.columns)
        elif received.type != _IO.DATA or received.data.type != _IO.Data.STDIN:
            raise Refusal(400, "Expecting 'process_io' to be data for STDIN, or a control message")
        elif not received.data.data:
            target.end_input()
        else:
            # The command may have closed its input.
            with suppress(OSError):
                await target.write(received.data.data)


async def _serve_output(
    request: web.Request,
    response: web.StreamResponse,
    output: Output,
    record_type: str,
) -> None:
    heartbeats = asyncio.create_task(_send_heartbeats(request, response, record_type))
    serving = asyncio.create_task(_forward(response, output, record_type))
    try:
        await asyncio.wait([heartbeats, serving], return_when=asyncio.FIRST_COMPLETED)
        if serving.done():
            serving.result()
            await response.write_eof()
    except OSError, ClientError:
        pass  # The client has disconnected.
    finally:
        output.close()
        for task in (heartbeats, serving):
            task.cancel()
        await asyncio.gather(heartbeats, serving, return_exceptions=True)


async def _forward(response: web.StreamResponse, output: Output, record_type: str) -> None:
    while (chunk := await output.next()) is not None:
        name, data = chunk
        message = _IO(type=_IO.DATA)
        message.data.type = _KINDS[name]
        message.data.data = data
        await _write(response, message, record_type)


async def _send_heartbeats(
    request: web.Request, response: web.StreamResponse, record_type: str
) -> None:
    """Send heartbeats until the client disconnects."""
    heartbeat = _IO(type=_IO.CONTROL)
    heartbeat.control.type = _IO.Control.HEARTBEAT
    heartbeat.control.heartbeat.interval.nanoseconds = round(HEARTBEAT_S * 1e9)
    loop = asyncio.get_running_loop()
    due_s = loop.time() + HEARTBEAT_S
    while is_client_connected(request):
        await asyncio.sleep(CONNECTION_CHECK_S)
        if loop.time() >= due_s:
            due_s += HEARTBEAT_S
            await _write(response, heartbeat, record_type)


async def _write(response: web.StreamResponse, message: _IO, record_type: str) -> None:
    await response.write(to_record(encoded(message, record_type)))
