"""Serves sandbox files: the Mesos files API, and a task's stdout and stderr.

Two parameters are extensions: `limit` bounds the entries of `/files/browse`, and `fence` selects
the launch that `latest` in a path refers to.
"""

import asyncio
import errno
import os
import re
import threading
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final
from urllib.parse import quote

from aiohttp import typedefs, web

from trimast.agent.sandbox.files import (
    ENTRIES_MAX,
    PathLookup,
    SandboxPath,
    list_directory,
    open_file,
)
from trimast.agent.sandbox.log_rotation import dropped_bytes
from trimast.agent.sandbox.sandboxes import Sandboxes, validate_read_access
from trimast.mesos.facts import AGENT
from trimast.mesos.legacy_routes import add_endpoint, json_response
from trimast.model.ids import FrameworkId, TaskId, TaskKey
from trimast.model.jobs.choices import ROTATED
from trimast.net.http_server import json_error
from trimast.process.user_paths import open_task_file

READ_BYTES_MAX: Final = 16 * 4096
CHUNK_BYTES: Final = 256 * 1024
OFFSET_MAX: Final = 2**63 - 1 - READ_BYTES_MAX
READER_TIMEOUT_S: Final = 60.0
OMITTED_HEADER: Final = "Trimast-Entries-Left-Off"
_STATUS: Final = {
    errno.EACCES: 403,
    errno.EPERM: 403,
    errno.ELOOP: 403,
    errno.EXDEV: 403,
    errno.ENOENT: 404,
    errno.ENOTDIR: 404,
    errno.ENAMETOOLONG: 404,
    errno.EISDIR: 400,
    errno.EINVAL: 400,
    errno.ENXIO: 400,
}

Handler = Callable[[web.Request, SandboxPath], Awaitable[web.StreamResponse]]


class BadQuery(ValueError):
    """A query parameter is invalid. The message names the parameter and its valid values."""


class FilesApi:
    """The handlers of the `/files` endpoints.

    Args:
        rotation: The lock of the log rotation, which changes offsets in files.
    """

    def __init__(self, paths: PathLookup, rotation: threading.Lock) -> None:
        self._paths = paths
        self._rotation = rotation

    def mount(self, app: web.Application) -> None:
        for name, handler in (
            ("browse", self._browse),
            ("read", self._read),
            ("download", self._download),
        ):
            add_endpoint(app, AGENT, f"/files/{name}", self._checked(handler))
        add_endpoint(app, AGENT, "/files/debug", self._debug)

    async def _debug(self, request: web.Request) -> web.StreamResponse:
        return await json_response(request, await asyncio.to_thread(self._paths.places))

    def _checked(self, handler: Handler) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
        async def checked(request: web.Request) -> web.StreamResponse:
            path = request.query.get("path")
            if not path:
                return json_error(400, "Expecting 'path=value' in query")
            try:
                resolved = self._paths.find(
                    path, max(0, _optional_number(request, "fence", OFFSET_MAX)) or None
                )
                if resolved is None:
                    return json_error(404, "no task of this agent has a sandbox with this path")
                return await handler(request, resolved)
            except BadQuery as error:
                return json_error(400, str(error))
            except OSError as error:
                status = _STATUS.get(error.errno or 0)
                if status is None:
                    raise
                return json_error(status, (error.strerror or "").lower())

        return checked

    async def _browse(self, request: web.Request, resolved: SandboxPath) -> web.StreamResponse:
        path = request.query["path"]
        limit = _optional_number(request, "limit", ENTRIES_MAX)
        if limit == -1:
            limit = ENTRIES_MAX
        files, omitted = await asyncio.to_thread(list_directory, resolved, path, limit)
        headers = {OMITTED_HEADER: str(omitted)} if omitted else {}
        return await json_response(request, [info.document() for info in files], headers)

    async def _read(self, request: web.Request, resolved: SandboxPath) -> web.StreamResponse:
        offset = _optional_number(request, "offset", OFFSET_MAX)
        length = _optional_number(request, "length", OFFSET_MAX)
        offset, data = await asyncio.to_thread(self._read_range, resolved, offset, length)
        document = {"offset": offset, "data": data.decode("utf-8", "replace")}
        return await json_response(request, document)

    def _read_range(self, resolved: SandboxPath, offset: int, length: int) -> tuple[int, bytes]:
        """Return an offset and the data there. Without an offset, return only the file's size."""
        file, size = open_file(resolved)
        try:
            if offset == -1 or offset > size:
                return size, b""
            wanted = READ_BYTES_MAX
            if length != -1:
                wanted = min(length, READ_BYTES_MAX)
            with self._rotation:
                return offset, os.pread(file, wanted, offset)
        finally:
            os.close(file)

    async def _download(self, request: web.Request, resolved: SandboxPath) -> web.StreamResponse:
        file, size = await asyncio.to_thread(open_file, resolved)
        try:
            name = quote(resolved.below.rpartition("/")[2].encode("utf-8", "replace"))
            response = web.StreamResponse(
                headers={
                    "Content-Type": "application/octet-stream",
                    "Content-Disposition": f"attachment; filename*=UTF-8''{name}",
                    "Content-Length": str(size),
                }
            )
            await response.prepare(request)
            await _send(request, response, file, size)
            return response
        finally:
            os.close(file)


async def _send(request: web.Request, response: web.StreamResponse, file: int, size: int) -> None:
    offset = 0
    while offset < size:
        data = await asyncio.to_thread(os.pread, file, min(CHUNK_BYTES, size - offset), offset)
        if not data:
            # The file became shorter. Abort, so that the client notices that data is missing.
            if request.transport is not None:
                request.transport.abort()
            return
        offset += len(data)
        async with asyncio.timeout(READER_TIMEOUT_S):
            await response.write(data)


def _optional_number(request: web.Request, name: str, maximum: int) -> int:
    """Parse an integer parameter of the files API, where -1 is the same as a missing one."""
    text = request.query.get(name, "-1")
    if text == "-1":
        return -1
    return _parse_number(name, text, -1, maximum)


def _parse_number(name: str, text: str, minimum: int, maximum: int) -> int:
    """Parse a non-negative integer. `minimum` is the lowest value that the error suggests."""
    if not (text.isascii() and text.isdecimal() and len(text) <= 19 and int(text) <= maximum):
        raise BadQuery(
            f"{name} must be a whole number from {minimum} to {maximum}, not {text[:40]!r}"
        )
    return int(text)


OUTPUT_BYTES_MAX: Final = 1024 * 1024
RECOVERY_WAIT_S: Final = 20.0
_SANDBOX_PATHS: Final = ("/jobs/", "/sandbox/", "/files/")
CHANGES_WAIT_S: Final = 5.0
CHANGES_POLL_S: Final = 0.02

SIZE_HEADER: Final = "Trimast-File-Bytes"
DROPPED_HEADER: Final = "Trimast-File-Dropped-Bytes"
"""How many bytes of the task's output came before the start of the file."""


def add_sandbox_routes(
    app: web.Application,
    sandboxes: Sandboxes,
    rotation: "threading.Lock | None" = None,
    hold: Callable[[Path], None] = lambda sandbox: None,
) -> None:
    """Add the `/sandbox` endpoints.

    `GET /sandbox/<framework>/<task>/<stdout|stderr>` serves a range of a task's output. Rotated
    files are `stdout.rotated.1` and so on. A task id can be reused, so `?fence=52` selects a
    launch; the default is the newest. `GET /sandbox/<framework>/<task>` lists the fences of all
    launches that have a sandbox here and that the user may read, newest first.

    `GET /sandbox/<framework>/<task>/changes?seen=VERSION` is a blocking query: it returns the
    versions of stdout and stderr as soon as they differ from `seen`, or after `CHANGES_WAIT_S`.

    Args:
        rotation: The lock of the log rotation, which changes offsets in files.
        hold: Postpones the rotation of a sandbox, for a request with `?hold=1`.
    """
    lock = rotation or threading.Lock()

    async def output(request: web.Request) -> web.Response:
        try:
            offset = _parse_output_number(request, "offset", 0, OFFSET_MAX)
            length = _parse_output_number(request, "length", OUTPUT_BYTES_MAX, OUTPUT_BYTES_MAX)
            fence = _parse_output_number(request, "fence", 0, OFFSET_MAX) or None
        except BadQuery as error:
            return json_error(400, str(error))
        names = request.match_info
        sandbox = sandboxes.find(_key(request), fence)
        if sandbox is None:
            return json_error(404, "this agent has no sandbox for this task")
        if request.query.get("hold") == "1":
            hold(sandbox)
        try:
            path = sandbox / names["file"]
            data, file_bytes, dropped = await asyncio.to_thread(
                _read_output, path, offset, length, lock
            )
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

    async def changes(request: web.Request) -> web.Response:
        try:
            fence = _parse_output_number(request, "fence", 0, OFFSET_MAX) or None
        except BadQuery as error:
            return json_error(400, str(error))
        sandbox = sandboxes.find(_key(request), fence)
        if sandbox is None:
            return json_error(404, "this agent has no sandbox for this task")
        if request.query.get("hold") == "1":
            hold(sandbox)
        version = ""
        for _ in range(round(CHANGES_WAIT_S / CHANGES_POLL_S)):
            version = ",".join(_version_of(f"{sandbox}/{name}") for name in ("stdout", "stderr"))
            if version != request.query.get("seen"):
                break
            await asyncio.sleep(CHANGES_POLL_S)
        return web.json_response({"version": version})

    app.router.add_get("/sandbox/{framework_id}/{task_id}", launches)
    app.router.add_get("/sandbox/{framework_id}/{task_id}/{file:changes}", changes)
    file = "{file:(?:stdout|stderr)(?:" + re.escape(ROTATED) + "[0-9]{1,4})?}"
    app.router.add_get("/sandbox/{framework_id}/{task_id}/" + file, output)


def _version_of(path: str) -> str:
    try:
        info = os.lstat(path)
    except OSError:
        return ""
    return f"{info.st_size}-{info.st_mtime_ns}"


def wait_for_recovery(app: web.Application, sandboxes: Sandboxes) -> None:
    """Delay requests for files until a restarted agent has found all of its sandboxes."""

    @web.middleware
    async def wait(request: web.Request, handler: typedefs.Handler) -> web.StreamResponse:
        if not sandboxes.is_complete.is_set() and request.path.startswith(_SANDBOX_PATHS):
            try:
                await asyncio.wait_for(sandboxes.is_complete.wait(), RECOVERY_WAIT_S)
            except TimeoutError:
                return json_error(503, "the agent is still looking for its sandboxes; try again")
        return await handler(request)

    app.middlewares.append(wait)


def _key(request: web.Request) -> TaskKey:
    """Return the requested task's key. It is only looked up, and never becomes part of a path."""
    names = request.match_info
    return TaskKey(FrameworkId(names["framework_id"]), TaskId(names["task_id"]))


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


def _parse_output_number(request: web.Request, name: str, default: int, maximum: int) -> int:
    text = request.query.get(name)
    if text is None:
        return default
    return _parse_number(name, text, 0, maximum)
