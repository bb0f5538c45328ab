"""Serves stdout, stderr and their rotated files one by one, as clients of release 1.0 read them."""

import asyncio
import os
import re
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final

from aiohttp import web

from trimast.agent.sandbox.checksums import DAMAGED, Verify, assume_intact, can_serve
from trimast.agent.sandbox.file_routes import BadQuery
from trimast.agent.sandbox.log_rotation import dropped_bytes
from trimast.agent.sandbox.output_routes import NO_SANDBOX, find_launch, query_number
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.jobs.choices import ROTATED
from trimast.net.http_server import json_error
from trimast.process.user_paths import open_task_file

OUTPUT_BYTES_MAX: Final = 1024 * 1024
SIZE_HEADER: Final = "Trimast-File-Bytes"
DROPPED_HEADER: Final = "Trimast-File-Dropped-Bytes"
"""How many bytes of the task's output came before the start of the file."""


def add_legacy_output_route(
    app: web.Application,
    sandboxes: Sandboxes,
    rotation: threading.Lock,
    hold: Callable[[Path], None] = lambda _sandbox: None,
    verify: Verify = assume_intact,
) -> None:
    """Add `GET /sandbox/<framework>/<task>/<file>`. See `OutputRoutes` and `FilesApi`."""

    async def output(request: web.Request) -> web.Response:
        try:
            offset = query_number(request, "offset") or 0
            length = query_number(request, "length", OUTPUT_BYTES_MAX)
            run = find_launch(sandboxes, request)
        except BadQuery as error:
            return json_error(400, str(error))
        if run is None:
            return json_error(404, NO_SANDBOX)
        if not await asyncio.to_thread(can_serve, run.sandbox, verify):
            return json_error(410, DAMAGED)
        if length is None:
            length = OUTPUT_BYTES_MAX
        if "hold" in request.query:
            hold(run.sandbox)
        name = request.match_info["file"]
        try:
            data, file_bytes, dropped = await asyncio.to_thread(
                _read_output, run.sandbox / name, offset, length, rotation
            )
        except OSError as error:
            return json_error(404, f"{name}: {os.strerror(error.errno or 0).lower()}")
        return web.Response(
            body=data,
            content_type="application/octet-stream",
            headers={
                SIZE_HEADER: str(file_bytes),
                DROPPED_HEADER: str(dropped),
                "Content-Disposition": "attachment",
            },
        )

    file = "{file:(?:stdout|stderr)(?:" + re.escape(ROTATED) + "[0-9]{1,4})?}"
    app.router.add_get("/sandbox/{framework_id}/{task_id}/" + file, output)


def _read_output(
    path: Path, offset: int, length: int, lock: threading.Lock
) -> tuple[bytes, int, int]:
    """Return the data, the file's size, and the number of bytes that were rotated out before it.

    The contents of a sandbox are untrusted, so only regular files are read.
    """
    file = open_task_file(path, os.O_RDONLY)
    try:
        with lock:
            return os.pread(file, length, offset), os.fstat(file).st_size, dropped_bytes(file)
    finally:
        os.close(file)
