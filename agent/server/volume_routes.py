"""Serves the files of a named volume, for `trimast volume fetch`.

`GET /volumes/<name>/<instance>?owner=USER` responds with a tar archive. The leader names the
volume's directory, since only the registry knows of handovers and of new names.
"""

import asyncio
import os
import stat
import tarfile
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Final

import structlog
from aiohttp import web

from trimast.agent.core.state import AgentState
from trimast.agent.sandbox.volumes import DATA, Volumes
from trimast.model.ids import AgentId
from trimast.model.jobs.volumes import VOLUME_ROLE, VolumeKey, parse_volume_id
from trimast.net.server.http_server import abort_connection, json_error
from trimast.process.tree_walk import TreeEntry, walk_tree
from trimast.process.user_paths import are_hard_links_protected, check_hard_link, open_beneath

log = structlog.get_logger()

CHUNK_BYTES: Final = 1024 * 1024
FindVolume = Callable[[AgentId, VolumeKey], Awaitable[str | None]]


class VolumeHandler:
    """The handler of the volume endpoint."""

    def __init__(self, state: AgentState, volumes: Volumes, find_volume: FindVolume) -> None:
        self._state = state
        self._volumes = volumes
        self._find_volume = find_volume

    def mount(self, app: web.Application) -> None:
        app.router.add_get("/volumes/{volume}/{number:[0-9]{1,9}}", self._handle)

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        names = request.match_info
        key = VolumeKey(request.query.get("owner", ""), names["volume"], int(names["number"]))
        volume_id = await self._find_volume(self._state.agent_id or AgentId(""), key)
        if volume_id is None:
            return json_error(503, "it cannot reach the leader, which must allow the read")
        if parse_volume_id(volume_id) is None:
            return json_error(404, f"it has no {key}")
        chunks = _join_small(write_archive(self._volumes.path_of(VOLUME_ROLE, volume_id) / DATA))
        response = web.StreamResponse(headers={"Content-Type": "application/x-tar"})
        try:
            while chunk := await asyncio.to_thread(next, chunks, b""):
                await response.prepare(request)
                await response.write(chunk)
        except OSError as error:
            if not response.prepared:
                return json_error(500, f"the {key} cannot be read: {error}")
            log.warning("volume_not_sent", persistence_id=volume_id, error=str(error))
            abort_connection(request)
        return response


def write_archive(root: Path) -> Iterator[bytes]:
    """Yield a tar archive of the files, directories and symbolic links of a tree. This blocks."""
    for entry in walk_tree(root, entries_max=None):
        member = tarfile.TarInfo(entry.path)
        member.mode = stat.S_IMODE(entry.info.st_mode)
        member.mtime = entry.info.st_mtime
        if stat.S_ISREG(entry.info.st_mode):
            member.size = entry.info.st_size
        elif entry.is_directory:
            member.type = tarfile.DIRTYPE
        elif stat.S_ISLNK(entry.info.st_mode):
            member.type = tarfile.SYMTYPE
            member.linkname = os.readlink(entry.name, dir_fd=entry.parent)
        else:
            continue  # Sockets and pipes have no data.
        yield member.tobuf()
        if member.size:
            yield from _read_file(entry, root)
    yield bytes(2 * tarfile.BLOCKSIZE)


def _read_file(entry: TreeEntry, root: Path) -> Iterator[bytes]:
    file = open_beneath(entry.parent, entry.name, os.O_RDONLY)
    try:
        if not are_hard_links_protected():
            check_hard_link(os.fstat(file), root.lstat().st_uid)
        left = entry.info.st_size
        while left:
            data = os.read(file, min(left, CHUNK_BYTES))
            if not data:
                raise OSError(f"{entry.path} has changed while it was read")
            left -= len(data)
            yield data
    finally:
        os.close(file)
    yield bytes(-entry.info.st_size % tarfile.BLOCKSIZE)


def _join_small(parts: Iterator[bytes]) -> Iterator[bytes]:
    chunk = bytearray()
    for part in parts:
        chunk += part
        if len(chunk) >= CHUNK_BYTES:
            yield bytes(chunk)
            chunk.clear()
    yield bytes(chunk)
