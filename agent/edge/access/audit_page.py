"""Serves the agent's access log at `GET /audit`, and verifies it at `GET /audit/check`.

`by` selects the entries of one user, and `last` the newest ones. The response has one JSON object
per line.
"""

import asyncio
from typing import Final

from aiohttp import web

from trimast.edge.access.chained_file import ChainedFile
from trimast.edge.http_server import json_error

LINES_PER_CHUNK: Final = 1_000


def add_audit_routes(app: web.Application, file: ChainedFile) -> None:
    async def entries(request: web.Request) -> web.StreamResponse:
        by, last = request.query.get("by", ""), request.query.get("last", "0")
        if not last.isdecimal() or len(last) > 9:
            return json_error(400, "last must be a number")
        try:
            found = await asyncio.to_thread(lambda: list(file.lines(by, int(last))))
        except OSError as error:
            return json_error(500, f"the access log is unreadable: {error}")
        response = web.StreamResponse(headers={"Content-Type": "application/x-ndjson"})
        await response.prepare(request)
        for start in range(0, len(found), LINES_PER_CHUNK):
            await response.write(b"".join(found[start : start + LINES_PER_CHUNK]))
        await response.write_eof()
        return response

    async def check(_request: web.Request) -> web.Response:
        try:
            checked = await asyncio.to_thread(file.check())
        except OSError as error:
            return json_error(500, f"the access log is unreadable: {error}")
        return web.json_response({"entries": checked.lines, "faults": checked.faults})

    app.router.add_get("/audit", entries)
    app.router.add_get("/audit/check", check)
