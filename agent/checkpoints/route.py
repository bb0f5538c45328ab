"""Serves checkpoints to other agents. In a cluster with certificates, `PeerRoute` guards this."""

import asyncio
from typing import Final

from aiohttp import web
from msgspec import msgpack

from trimast.agent.checkpoints.storage import CheckpointStorage
from trimast.agent.sandbox.file_routes import BadQuery
from trimast.agent.sandbox.output_routes import query_number
from trimast.model.ids import JobName
from trimast.model.jobs.checkpoints import CheckpointId
from trimast.net.server.http_server import json_error

INDEX_TYPE: Final = "application/vnd.trimast.segments"


def parse_checkpoint_id(request: web.Request) -> CheckpointId:
    """Return the checkpoint that a request names. Raises BadQuery."""
    return CheckpointId(
        job=JobName(request.match_info["name"]),
        job_index=query_number(request, "since") or 0,
        number=query_number(request, "number", 2**32 - 1) or 0,
        attempt=query_number(request, "attempt") or 0,
        fence=query_number(request, "fence") or 0,
    )


async def send_checkpoint(storage: CheckpointStorage, request: web.Request) -> web.StreamResponse:
    """Respond with the archive of a checkpoint, which the receiver verifies.

    With `index`, the response is the list of its segments. `first` and `end` select some of them.
    """
    try:
        held = storage.find(parse_checkpoint_id(request))
        first = query_number(request, "first") or 0
        end = query_number(request, "end")
    except BadQuery as error:
        return json_error(400, str(error))
    if held is None:
        return json_error(404, "this agent does not have the checkpoint")
    if "index" in request.query:
        return web.Response(body=msgpack.encode(held.segments), content_type=INDEX_TYPE)
    numbers = None if end is None else range(first, end)
    if end is not None and end > len(held.segments):
        return json_error(400, f"end: the checkpoint has {len(held.segments)} named segments")
    response = web.StreamResponse()
    response.content_type = "application/octet-stream"
    response.content_length = held.size_bytes if numbers is None else held.measure(numbers)
    chunks = storage.read(held, numbers)
    try:
        await response.prepare(request)
        while chunk := await asyncio.to_thread(next, chunks, b""):
            await response.write(chunk)
    except OSError:
        response.force_close()  # The receiver sees that the body is short, and tries again.
    return response
