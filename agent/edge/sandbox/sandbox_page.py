"""`GET /sandbox/<framework>/<task>/<stdout|stderr>`: serves a range of a task's output.

Rotated files are available as `stdout.1` and so on. A task id can be reused, so `?fence=52` selects
a launch; the default is the newest. `GET /sandbox/<framework>/<task>` lists the fences of all
launches that have a sandbox here and that the user may read, newest first.
"""

import asyncio
import os
import stat
import threading
from pathlib import Path
from typing import Final

from aiohttp import web

from agent.edge.sandbox.log_rotation import dropped_bytes
from agent.edge.sandbox.owner_file import validate_read_access
from agent.edge.sandbox.sandboxes import Sandboxes
from trimast.edge.http_server import json_error
from trimast.model.ids import FrameworkId, TaskId, TaskKey

READ_BYTES_MAX: Final = 1024 * 1024
OFFSET_MAX: Final = 2**63 - 1 - READ_BYTES_MAX
SIZE_HEADER: Final = "Trimast-File-Bytes"
DROPPED_HEADER: Final = "Trimast-File-Dropped-Bytes"
"""How many bytes of the task's output came before the start of the file."""


class BadQuery(ValueError):
    """A query parameter is invalid. The message names the parameter and its valid values."""


def add_sandbox_routes(
    app: web.Application, sandboxes: Sandboxes, rotation: "threading.Lock | None" = None
) -> None:
    """Add the `/sandbox` endpoints.

    Args:
        rotation: The lock of the log rotation, which changes offsets in files.
    """
    lock = rotation or threading.Lock()

    async def output(request: web.Request) -> web.Response:
        try:
            offset = _number(request, "offset", 0, OFFSET_MAX)
            length = _number(request, "length", READ_BYTES_MAX, READ_BYTES_MAX)
            fence = _number(request, "fence", 0, OFFSET_MAX) or None
        except BadQuery as error:
            return json_error(400, str(error))
        names = request.match_info
        sandbox = sandboxes.find(_key(request), fence)
        if sandbox is None:
            return json_error(404, "this agent has no sandbox for this task")
        try:
            path = sandbox / names["file"]
            data, file_bytes, dropped = await asyncio.to_thread(_read, path, offset, length, lock)
        except OSError as error:
            return json_error(404, f"{names['file']}: {os.strerror(error.errno or 0).lower()}")
        return web.Response(
            body=data,
            content_type="application/octet-stream",
            headers={
                SIZE_HEADER: str(file_bytes),
                DROPPED_HEADER: str(dropped),
                "Content-Disposition": "attachment",
            },
        )

    async def launches(request: web.Request) -> web.Response:
        key = _key(request)
        found = ((fence, sandboxes.find(key, fence)) for fence in sandboxes.fences_of(key))
        readable = [fence for fence, path in found if path and validate_read_access(path) is None]
        return web.json_response({"fences": readable})

    app.router.add_get("/sandbox/{framework_id}/{task_id}", launches)
    file = r"{file:(?:stdout|stderr)(?:\.[0-9]{1,4})?}"
    app.router.add_get("/sandbox/{framework_id}/{task_id}/" + file, output)


def _key(request: web.Request) -> TaskKey:
    """Return the requested task's key. It is only looked up, and never becomes part of a path."""
    names = request.match_info
    return TaskKey(FrameworkId(names["framework_id"]), TaskId(names["task_id"]))


def _read(path: Path, offset: int, length: int, lock: threading.Lock) -> tuple[bytes, int, int]:
    """Return the data, the file's size, and the number of bytes that were rotated out before it.

    The contents of a sandbox are untrusted, so only regular files are read.
    """
    file = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        info = os.fstat(file)
        if not stat.S_ISREG(info.st_mode):
            raise FileNotFoundError(2, "not a regular file")
        with lock:
            return os.pread(file, length, offset), os.fstat(file).st_size, dropped_bytes(file)
    finally:
        os.close(file)


def _number(request: web.Request, name: str, default: int, maximum: int) -> int:
    text = request.query.get(name)
    if text is None:
        return default
    if not (text.isascii() and text.isdecimal() and len(text) <= 19 and int(text) <= maximum):
        raise BadQuery(f"{name} must be a whole number from 0 to {maximum}, not {text[:40]!r}")
    return int(text)
