"""The streams between `trimast run` and its task."""

import asyncio

import pytest
from aiohttp import web

from trimast.cli.job import task_streams
from trimast.net.client.http_peer import HttpPeer
from trimast.net.server.http_server import HttpServer, json_error, new_application


def test_output_that_the_agent_refuses_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(task_streams, "UNREACHABLE_AFTER_S", 0)
    requests = asyncio.Semaphore(0)

    async def refuse(_request: web.Request) -> web.Response:
        requests.release()
        return json_error(403, "it belongs to bob")

    async def main() -> str:
        app = new_application()
        app.router.add_get("/{path:.*}", refuse)
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        streams = task_streams.TaskStreams(HttpPeer(server.address), "a.0.1", 1, shows_output=True)
        streams.start(None)
        for _ in range(2):  # The second request follows the handling of the first refusal.
            await requests.acquire()
        streams.stop()
        await server.stop()
        return streams.connection_error

    message = asyncio.run(main())
    assert "it belongs to bob" in message
    assert "refused" in message
