"""Serves the Mesos files API.

Two parameters are extensions: `limit` bounds the entries of `/files/browse`, and `fence` selects
the launch that `latest` in a path refers to.
"""

import asyncio
import errno
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from typing import Final
from urllib.parse import quote

from aiohttp import web

from trimast.agent.packs.files import (
    ENTRIES_MAX,
    OpenFile,
    PathLookup,
    SandboxPath,
    list_directory,
    open_file,
    read_range,
)
from trimast.agent.packs.format import PackDamaged
from trimast.agent.packs.reader import INTERRUPTED
from trimast.mesos.facts import AGENT
from trimast.mesos.legacy_routes import add_endpoint, json_response
from trimast.net.server.http_server import abort_connection, json_error
from trimast.output.protocol import OMITTED_HEADER

READ_BYTES_MAX: Final = 16 * 4096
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
    errno.EIO: 410,
}

Handler = Callable[[web.Request, SandboxPath], Awaitable[web.StreamResponse]]


class BadQuery(ValueError):
    """A query parameter is invalid. The message names the parameter and its valid values."""


class FilesApi:
    """The handlers of the `/files` endpoints."""

    def __init__(self, paths: PathLookup) -> None:
        self._paths = paths
        self._reader = paths.reader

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
                if not resolved.run.can_serve(may_be_partial=handler == self._browse):
                    return json_error(410, INTERRUPTED)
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
        files, omitted = await asyncio.to_thread(
            list_directory, self._reader, resolved, path, limit
        )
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
        wanted = READ_BYTES_MAX if length == -1 else min(length, READ_BYTES_MAX)
        if offset == -1:
            offset = OFFSET_MAX
        size, data = read_range(self._reader, resolved, offset, wanted)
        return min(offset, size), data

    async def _download(self, request: web.Request, resolved: SandboxPath) -> web.StreamResponse:
        with closing(await asyncio.to_thread(open_file, self._reader, resolved)) as file:
            name = quote(resolved.below.rpartition("/")[2].encode("utf-8", "replace"))
            response = web.StreamResponse(
                headers={
                    "Content-Type": "application/octet-stream",
                    "Content-Disposition": f"attachment; filename*=UTF-8''{name}",
                    "Content-Length": str(file.size),
                }
            )
            await response.prepare(request)
            await _send(request, response, file)
            return response


async def _send(request: web.Request, response: web.StreamResponse, file: OpenFile) -> None:
    chunks = file.read(0, file.size)
    left = file.size
    while left:
        data = b""
        with suppress(PackDamaged):
            data = await asyncio.to_thread(next, chunks, b"")
        if not data:
            # The file is damaged or became shorter. Abort, so that the client notices.
            abort_connection(request)
            return
        left -= len(data)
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
