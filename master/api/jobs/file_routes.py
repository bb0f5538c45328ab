"""The HTTP API for uploading the files of jobs."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Annotated, Any, Final, TypeVar

import aiohttp
import msgspec
from aiohttp import web
from msgspec import Struct

from trimast.auth.access_log import record_refused
from trimast.auth.principal import current_principal
from trimast.master.api.errors import ApiError
from trimast.master.api.router import Body, Call, Count, route
from trimast.master.auth.interceptor import Caller, CallLimits
from trimast.master.content.store import ContentStore, NoSpace
from trimast.master.server.peers import PeerDirectory
from trimast.model.access import Verb
from trimast.model.command import URIS_MAX, content_name
from trimast.net.client.http_peer import HttpPeer, detail_in
from trimast.net.client.sessions import create_session
from trimast.net.client.uploads import FILES_PATH, MISSING_PATH
from trimast.net.grpc.content import PIECE_BYTES
from trimast.net.server.http_guard import identity_headers

IDLE_MAX_S: Final = 30.0
"""An upload without new data for this long is discarded, which frees its share of the store."""
TIE_BREAK_S: Final = 2.0
"""How long to wait for each further master, if those of a majority disagree about a file."""

T = TypeVar("T")
_Digest = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$", max_length=64)]


class FileQuery(Body, frozen=True):
    """The files that a job will need.

    Attributes:
        sha256: Their digests.
        total_bytes: Their size. The request is refused if a job may not have that much.
    """

    sha256: Annotated[tuple[_Digest, ...], msgspec.Meta(max_length=URIS_MAX)]
    total_bytes: Count = 0


class MissingFiles(Struct, frozen=True):
    """The files that have to be uploaded.

    Attributes:
        missing: Their digests.
    """

    missing: list[str]


class UploadedFile(Struct, frozen=True):
    """A file that this master has stored durably.

    Attributes:
        sha256: Its digest. A job of the same user refers to it as `trimast:#sha256=DIGEST`.
    """

    sha256: str


class FileRoutes(Struct, frozen=True):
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
        with self._admit(call, call.request.content_length or 0):
            principal = current_principal()
            budget = self.store.budget_for(principal)
            sha256 = await self.store.put(_read_chunks(call.request), budget, principal.uploader)
            if replicate:
                await self._ask_majority(call.request, partial(self._copy, sha256))
            return UploadedFile(sha256)

    @route("POST", MISSING_PATH, Verb.RUN, is_local=True)
    async def find_missing_files(
        self, call: Call, body: FileQuery, *, replicate: bool = False
    ) -> MissingFiles:
        """List the files that you still have to send to this master.

        The others are kept as if you had just uploaded them. Files of other users do not count.

        Args:
            replicate: Ask the other masters too, and list the files that no majority has.
        """
        principal = current_principal()
        digests = {content_name(sha256, principal.uploader): sha256 for sha256 in body.sha256}
        with self._admit(call, body.total_bytes):
            stored = await self.store.renew(digests, self.store.budget_for(principal))
            missing = {digests[name] for name in digests.keys() - stored}
            if replicate:
                missing = await self._find_unreplicated(call.request, body, missing)
        return MissingFiles(sorted(missing))

    async def _find_unreplicated(
        self, request: web.Request, query: FileQuery, missing_here: set[str]
    ) -> set[str]:
        """Return the files that no majority has. One master that lags must not cause an upload."""
        majority = len(self.directory.masters) // 2 + 1

        def count_absences(reports: list[MissingFiles]) -> dict[str, int]:
            """Return how many masters lack each file that no majority has confirmed."""
            absences = Counter(missing_here)
            for report in reports:
                absences.update(report.missing)
            tolerated = len(reports) + 1 - majority
            return {sha256: count for sha256, count in absences.items() if count > tolerated}

        def is_decided(reports: list[MissingFiles]) -> bool:
            return all(count >= majority for count in count_absences(reports).values())

        reports = await self._ask_majority(request, partial(_find_missing, query), is_decided)
        return set(count_absences(reports))

    @contextmanager
    def _admit(self, call: Call, size_bytes: int) -> Iterator[None]:
        """Apply the limits to a call about this many bytes, and convert the store's errors."""
        open_now = self.limits.count_open(Caller.OPERATOR)
        refusal = self.limits.refusal(Caller.OPERATOR, open_now, call.request.remote or "")
        if refusal is not None:
            raise ApiError(503, refusal)
        try:
            with self.limits.counting(Caller.OPERATOR):
                self.store.check_size(size_bytes)
                yield
        except NoSpace as error:
            record_refused("files of a job", str(error))
            raise ApiError(413, str(error)) from None
        except OSError as error:
            raise ApiError(503, f"cannot store the file: {error.strerror}") from None

    async def _ask_majority(
        self,
        request: web.Request,
        ask: Callable[[aiohttp.ClientSession, HttpPeer], Coroutine[Any, Any, T]],
        is_decided: Callable[[list[T]], bool] = lambda _results: True,
    ) -> list[T]:
        """Ask the other masters as the caller, until they are a majority with this one.

        Args:
            is_decided: Returns False if the results of further masters are worth a short wait.
        """
        masters = self.directory.masters
        needed = len(masters) // 2
        results: list[T] = []
        errors = []
        async with create_session(
            headers=identity_headers(request), timeout=aiohttp.ClientTimeout(total=None)
        ) as session:
            pending = {
                asyncio.create_task(ask(session, self.directory.master_at(master.http)))
                for master_id, master in masters.items()
                if master_id != self.directory.own_id
            }
            try:
                while pending and (len(results) < needed or not is_decided(results)):
                    timeout_s = None if len(results) < needed else TIE_BREAK_S
                    done, pending = await asyncio.wait(
                        pending, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED
                    )
                    if not done:
                        break
                    for task in done:
                        try:
                            results.append(task.result())
                        except ApiError as error:
                            errors.append(str(error))
            finally:
                for task in pending:  # These masters fetch a file when a job needs it.
                    task.cancel()
                await asyncio.gather(*pending, return_exceptions=True)
        if len(results) < needed:
            raise ApiError(503, f"too few masters have stored the file: {'; '.join(errors)}")
        return results

    async def _copy(self, sha256: str, session: aiohttp.ClientSession, master: HttpPeer) -> None:
        """Upload a stored file of the caller to one master, or raise ApiError."""
        name = content_name(sha256, current_principal().uploader)
        stall = asyncio.timeout(IDLE_MAX_S)

        async def read() -> AsyncIterator[bytes]:
            async for chunk in self.store.read(name):
                with suppress(RuntimeError):  # The request has ended meanwhile.
                    stall.reschedule(asyncio.get_running_loop().time() + IDLE_MAX_S)
                yield chunk

        body = await _post(session, master, FILES_PATH, read(), stall)
        if msgspec.json.decode(body, type=UploadedFile).sha256 != sha256:
            raise ApiError(503, f"{master} has received a corrupt copy")


async def _find_missing(
    query: FileQuery, session: aiohttp.ClientSession, master: HttpPeer
) -> MissingFiles:
    data = msgspec.json.encode(query)
    body = await _post(session, master, MISSING_PATH, data, asyncio.timeout(IDLE_MAX_S))
    return msgspec.json.decode(body, type=MissingFiles)


async def _post(
    session: aiohttp.ClientSession,
    master: HttpPeer,
    path: str,
    data: bytes | AsyncIterator[bytes],
    limit: asyncio.Timeout,
) -> bytes:
    """Return the body of another master's response, or raise ApiError."""
    try:
        async with limit, session.post(master.url(path), data=data, **master.options) as response:
            body = await response.read()
    except aiohttp.ClientError, OSError:
        raise ApiError(503, f"{master} does not respond") from None
    if response.status != 200:
        raise ApiError(503, f"{master}: {detail_in(body)}")
    return body


async def _read_chunks(request: web.Request) -> AsyncIterator[bytes]:
    while True:
        try:
            async with asyncio.timeout(IDLE_MAX_S):
                chunk = await request.content.read(PIECE_BYTES)
        except TimeoutError:
            raise ApiError(408, f"no data has arrived for {IDLE_MAX_S:g} s; try again") from None
        except ConnectionError, web.RequestPayloadError:
            raise ApiError(400, "the body is incomplete; send it again") from None
        if not chunk:
            return
        yield chunk
