"""The HTTP API for uploading the files of jobs."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Final

from aiohttp import web

from trimast.master.api.router import ApiError, Call, route
from trimast.master.auth.interceptor import Caller, CallLimits
from trimast.master.content.service import store_upload
from trimast.master.content.store import ContentStore, NoSpace
from trimast.model.access import Verb
from trimast.net.content import PIECE_BYTES
from trimast.net.uploads import FILES_PATH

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

    @route("POST", FILES_PATH, Verb.RUN, is_local=True, body_type="application/octet-stream")
    async def upload_file(self, call: Call) -> UploadedFile:
        """Store the body on this master, as a file for jobs.

        Send the file to a majority of the masters before you submit its job.
        """
        open_now = self.limits.count_open(Caller.OPERATOR)
        refusal = self.limits.refusal(Caller.OPERATOR, open_now, call.request.remote or "")
        if refusal is not None:
            raise ApiError(503, refusal)
        try:
            with self.limits.counting(Caller.OPERATOR):
                return UploadedFile(await store_upload(self.store, _read_chunks(call.request)))
        except NoSpace as error:
            raise ApiError(413, str(error)) from None
        except OSError as error:
            raise ApiError(503, f"cannot store the file: {error.strerror}") from None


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
