"""Serves the Mesos files API.

Two parameters are extensions: `limit` bounds the entries of `/files/browse`, and `fence` selects
the launch that `latest` in a path refers to.
"""

import asyncio
import errno
import os
import threading
from collections.abc import Awaitable, Callable
from typing import Final
from urllib.parse import quote

from aiohttp import web

from trimast.agent.sandbox.checksums import DAMAGED, Verify, assume_intact, can_serve
from trimast.agent.sandbox.files import (
    ENTRIES_MAX,
    PathLookup,
    SandboxPath,
    list_directory,
    open_file,
)
from trimast.mesos.facts import AGENT
from trimast.mesos.legacy_routes import add_endpoint, json_response
from trimast.net.server.http_server import abort_connection, json_error
from trimast.output.protocol import OMITTED_HEADER

READ_BYTES_MAX: Final = 16 * 4096
CHUNK_BYTES: Final = 256 * 1024
OFFSET_MAX: Final = 2**63 - 1 - READ_BYTES_MAX
READER_TIMEOUT_S: Final = 60.0
STATUS_OF_ERRNO: Final = {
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

    def __init__(
        self,
        paths: PathLookup,
        rotation: threading.Lock,
        verify: Verify = assume_intact,
    ) -> None:
        self._verify = verify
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
                # A listing promises no contents, and leads to what is left of an interrupted task.
                has_contents = handler != self._browse
                sandbox = resolved.sandbox
                if has_contents and not await asyncio.to_thread(can_serve, sandbox, self._verify):
                    return json_error(410, DAMAGED)
                return await handler(request, resolved)
            except BadQuery as error:
                return json_error(400, str(error))
            except OSError as error:
                status = STATUS_OF_ERRNO.get(error.errno or 0)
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
            abort_connection(request)
            return
        offset += len(data)
        async with asyncio.timeout(READER_TIMEOUT_S):
            await response.write(data)


def _optional_number(request: web.Request, name: str, maximum: int) -> int:
    """Parse an integer parameter of the files API, where -1 is the same as a missing one."""
    text = request.query.get(name, "-1")
    if text == "-1":
        return -1
    return parse_number(name, text, -1, maximum)


def parse_number(name: str, text: str, minimum: int, maximum: int) -> int:
    """Parse a non-negative integer. `minimum` is the lowest value that the error suggests."""
    if not (text.isascii() and text.isdecimal() and len(text) <= 19 and int(text) <= maximum):
        raise BadQuery(
            f"{name} must be a whole number from {minimum} to {maximum}, not {text[:40]!r}"
        )
    return int(text)
