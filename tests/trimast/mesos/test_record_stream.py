"""Streams of records time out for clients that do not read."""

import asyncio
import socket

from aiohttp import web

from trimast.mesos.calls import JSON
from trimast.mesos.record_stream import NotRead, RecordStream
from trimast.net.server.http_server import HttpServer, new_application
from trimast.process.event_loop import Throttle
from trimast.protos.mesos.v1.scheduler import scheduler_pb2

LONG = scheduler_pb2.Event(type=scheduler_pb2.Event.ERROR)
LONG.error.message = "x" * 1_000_000


def test_clients_that_do_not_read_time_out() -> None:
    async def main() -> None:
        outcome: asyncio.Future[int] = asyncio.get_running_loop().create_future()

        async def handle(request: web.Request) -> web.StreamResponse:
            response = web.StreamResponse()
            await response.prepare(request)
            stream = RecordStream(response, JSON, Throttle(), timeout_s=0.05)
            written = 0
            try:
                while True:
                    await stream.write(LONG)
                    written += 1
            except NotRead:
                outcome.set_result(written)
            return response

        app = new_application()
        app.router.add_get("/", handle)
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        with socket.socket() as idle:
            idle.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            idle.connect(("127.0.0.1", server.port))
            idle.sendall(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
            async with asyncio.timeout(20):
                # As many records as the socket buffers hold.
                assert await outcome < 20
        await server.stop()

    asyncio.run(main())
