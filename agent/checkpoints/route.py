"""Serves checkpoints to other agents. In a cluster with certificates, `PeerRoute` guards this."""

import asyncio

from aiohttp import web

from trimast.agent.checkpoints.storage import CheckpointStorage
from trimast.agent.sandbox.file_routes import BadQuery
from trimast.agent.sandbox.output_routes import query_number
from trimast.model.ids import JobName
from trimast.model.jobs.checkpoints import CheckpointId
from trimast.net.server.http_server import json_error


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
    """Respond with the archive of a checkpoint, which the receiver verifies."""
    try:
        held = storage.find(parse_checkpoint_id(request))
    except BadQuery as error:
        return json_error(400, str(error))
    if held is None:
        return json_error(404, "this agent does not have the checkpoint")
    response = web.StreamResponse()
    response.content_type = "application/octet-stream"
    response.content_length = held.size_bytes
    chunks = storage.read(held)
    try:
        await response.prepare(request)
        while chunk := await asyncio.to_thread(next, chunks, b""):
            await response.write(chunk)
    except OSError:
        response.force_close()  # The receiver sees that the body is short, and tries again.
    return response
