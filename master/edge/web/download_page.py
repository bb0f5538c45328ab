"""Serves `GET /download`, which streams a sandbox file from its agent at the client's pace.

Browsers may be unable to reach the agents. The master stores no part of the file.
"""

import asyncio
from typing import Final
from urllib.parse import quote

from aiohttp import ClientError, ClientResponse, ClientTimeout, web

from master.edge.web.agent_pages import AgentProxy, AgentUnavailable
from trimast.edge.access.client_calls import ClientCalls, usable_limit
from trimast.edge.access.principal import current_principal
from trimast.edge.http_server import json_error

DOWNLOADS_MAX: Final = 20
AGENT_TIMEOUT: Final = ClientTimeout(total=None, sock_connect=5, sock_read=60)
READER_TIMEOUT_S: Final = 60.0
REQUIRED_PARAMS: Final = ("agent_id", "framework_id", "id", "path")


class DownloadRoute:
    def __init__(self, agents: AgentProxy) -> None:
        self._agents = agents
        self._in_flight = 0

    def mount(self, app: web.Application) -> None:
        handler = ClientCalls(DOWNLOADS_MAX // 2).limiting(self._download)
        app.router.add_get("/download", handler, allow_head=False)

    async def _download(self, request: web.Request) -> web.StreamResponse:
        missing = [name for name in REQUIRED_PARAMS if not request.query.get(name)]
        if missing:
            return json_error(400, f"missing query parameters: {', '.join(missing)}")
        if self._in_flight >= usable_limit(current_principal(), DOWNLOADS_MAX):
            return json_error(503, "too many downloads at a time; use another master")
        self._in_flight += 1
        try:
            query = self._agents.build_file_query(request.query)
            async with self._agents.get(
                request.query, "/files/download", AGENT_TIMEOUT, query
            ) as file:
                return await _relay(request, file)
        except AgentUnavailable as error:
            return json_error(404, str(error))
        finally:
            self._in_flight -= 1


async def _relay(request: web.Request, file: ClientResponse) -> web.StreamResponse:
    name = quote(request.query["path"].rpartition("/")[2], safe="")
    response = web.StreamResponse(
        headers={
            "Content-Type": "application/octet-stream",
            "Content-Disposition": f"attachment; filename*=UTF-8''{name}",
            "Content-Length": file.headers["Content-Length"],
        }
    )
    await response.prepare(request)
    try:
        async for data in file.content.iter_any():
            async with asyncio.timeout(READER_TIMEOUT_S):
                await response.write(data)
    except (ClientError, ConnectionError, TimeoutError):
        # The headers are already sent. Abort, so that the client notices the truncation.
        if request.transport is not None:
            request.transport.abort()
    return response
