"""The HTTP API for uploading the files of jobs."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Final

import aiohttp
from aiohttp import web

from trimast.auth.http_guard import identity_headers
from trimast.auth.principal import current_principal
from trimast.master.api.router import ApiError, Call, route
from trimast.master.auth.interceptor import Caller, CallLimits
from trimast.master.content.service import store_upload
from trimast.master.content.store import ContentStore, NoSpace
from trimast.master.server.peers import PeerDirectory
from trimast.model.access import Verb
from trimast.model.command import content_name
from trimast.net.content import PIECE_BYTES
from trimast.net.http_peer import detail_in
from trimast.net.uploads import FILES_PATH

COPY_MAX_S: Final = 60.0
IDLE_MAX_S: Final = 30.0
"""An upload without new data for this long is discarded, which frees its share of the store."""


@dataclass(frozen=True, slots=True)
class UploadedFile:
    """A file that this master has stored durably.

    Attributes:
        sha256: Its digest. A job of the same user refers to it as `trimast:#sha256=DIGEST`.
    """

    sha256: str


@dataclass(frozen=True, slots=True)
class FileRoutes:
    store: ContentStore
    limits: CallLimits
    directory: PeerDirectory

    @route("POST", FILES_PATH, Verb.RUN, is_local=True, body_type="application/octet-stream")
    async def upload_file(self, call: Call, *, replicate: bool = False) -> UploadedFile:
        """Store the body on this master, as a file for jobs.

        Send the file to a majority of the masters before you submit its job.

        Args:
            replicate: Let this master send it to the others, and respond once a majority has it.
        """
        open_now = self.limits.count_open(Caller.OPERATOR)
        refusal = self.limits.refusal(Caller.OPERATOR, open_now, call.request.remote or "")
        if refusal is not None:
            raise ApiError(503, refusal)
        try:
            with self.limits.counting(Caller.OPERATOR):
                sha256 = await store_upload(self.store, _read_chunks(call.request))
                if replicate:
                    await self._copy_to_majority(call.request, sha256)
                return UploadedFile(sha256)
        except NoSpace as error:
            raise ApiError(413, str(error)) from None
        except OSError as error:
            raise ApiError(503, f"cannot store the file: {error.strerror}") from None

    async def _copy_to_majority(self, request: web.Request, sha256: str) -> None:
        """Upload a stored file to the other masters as the caller, or raise ApiError."""
        name = content_name(sha256, current_principal().uploader)
        masters = self.directory.masters
        missing = len(masters) // 2
        errors = []
        timeout = aiohttp.ClientTimeout(total=COPY_MAX_S)
        async with aiohttp.ClientSession(
            headers=identity_headers(request), timeout=timeout
        ) as session:
            pending = {
                asyncio.create_task(self._copy(session, master.http, name))
                for master_id, master in masters.items()
                if master_id != self.directory.own_id
            }
            try:
                while pending and missing > 0:
                    done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                    for copy in done:
                        if error := copy.result():
                            errors.append(error)
                        else:
                            missing -= 1
            finally:
                for copy in pending:  # These masters fetch the file when a job needs it.
                    copy.cancel()
                await asyncio.gather(*pending, return_exceptions=True)
        if missing > 0:
            raise ApiError(503, f"too few masters have stored the file: {'; '.join(errors)}")

    async def _copy(self, session: aiohttp.ClientSession, address: str, name: str) -> str | None:
        """Upload a stored file to one master. Return the reason if that fails."""
        master = self.directory.master_at(address)
        chunks = self.store.read(name)
        try:
            async with session.post(
                master.url(FILES_PATH), data=chunks, **master.options
            ) as response:
                if response.status != 200:
                    return f"{address}: {detail_in(await response.read())}"
        except (aiohttp.ClientError, OSError):
            return f"{address} does not respond"
        return None


async def _read_chunks(request: web.Request) -> AsyncIterator[bytes]:
    while True:
        try:
            async with asyncio.timeout(IDLE_MAX_S):
                chunk = await request.content.read(PIECE_BYTES)
        except TimeoutError:
            raise ApiError(408, f"no data has arrived for {IDLE_MAX_S:g} s; try again") from None
        except (ConnectionError, web.RequestPayloadError):
            raise ApiError(400, "the body is incomplete; send it again") from None
        if not chunk:
            return
        yield chunk
