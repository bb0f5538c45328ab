"""Downloads the files of jobs from the masters, for agents and for other masters."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Final

import grpc
import grpc.aio

from trimast.protos.trimast.v1 import content_pb2, content_pb2_grpc

PIECE_BYTES: Final = 1024 * 1024
NOT_COPIED_YET: Final = grpc.StatusCode.FAILED_PRECONDITION
DENIALS_MAX: Final = 20
ROUND_S: Final = 0.5
PIECE_TIMEOUT_S: Final = 2.0
"""If a master sends nothing for this long, the next one continues. It doubles each time, since the
network may be what is slow.
"""
COPY_TIMEOUT_S: Final = 10.0
"""The same for a copy between masters, which has only one round, and for which no task waits."""


class ContentMissing(Exception):
    """No master has the file."""


class ContentUnavailable(Exception):
    """The file cannot be read now, but perhaps later."""


class ContentReader:
    """Reads files for an agent. It first asks the master that has served the last file.

    Args:
        masters: Returns the current channels, by name.
    """

    def __init__(self, masters: Callable[[], Mapping[str, grpc.aio.Channel]]) -> None:
        self._masters = masters
        self._preferred = ""

    async def read(self, name: str, tried: set[str]) -> AsyncIterator[bytes]:
        """Read a file from any master, and wait as long as one may still provide it.

        If a master fails in the middle, the next one continues.

        Args:
            name: The file; see `content_name`.
            tried: The masters to leave out. One that serves the whole file is added, so that a
                caller who finds the file damaged gets another copy from the next call.

        Raises:
            ContentMissing: The masters that respond are sure that none of them will get the file.
        """
        download = _Download(name, PIECE_TIMEOUT_S)
        denials = 0
        while True:
            masters = self._choose_masters(tried)
            if tried and not masters:
                raise ContentMissing("the copy of every master is corrupt")
            async for data in download.ask(masters):
                yield data
            if download.completed_by:
                self._preferred = download.completed_by
                if not download.is_resumed:
                    tried.add(download.completed_by)
                return
            # A master that has just fallen behind denies a file, too, but not for long.
            codes = download.codes
            may_arrive = NOT_COPIED_YET in codes or grpc.StatusCode.DEADLINE_EXCEEDED in codes
            is_denied = grpc.StatusCode.NOT_FOUND in codes and not may_arrive
            if is_denied:
                denials += 1
            else:
                denials = 0
            if codes == {grpc.StatusCode.NOT_FOUND} or denials >= DENIALS_MAX:
                raise ContentMissing(f"no master has it: {download}")
            await asyncio.sleep(ROUND_S)

    def _choose_masters(self, tried: set[str]) -> dict[str, grpc.aio.Channel]:
        masters = self._masters()
        names = sorted(masters, key=lambda name: name != self._preferred)
        return {name: masters[name] for name in names if name not in tried}


async def copy_content(masters: Mapping[str, grpc.aio.Channel], name: str) -> AsyncIterator[bytes]:
    """Read a file for another master, asking each of these masters once.

    Raises:
        ContentMissing: All have responded, and none has the file.
        ContentUnavailable: A master that has not responded may have it.
    """
    download = _Download(name, COPY_TIMEOUT_S)
    async for data in download.ask(masters):
        yield data
    if not download.completed_by:
        is_lost = download.codes <= {grpc.StatusCode.NOT_FOUND, NOT_COPIED_YET}
        if is_lost:
            raise ContentMissing(str(download))
        raise ContentUnavailable(str(download))


class _Download:
    """The progress of reading one file, and the errors of the latest round."""

    def __init__(self, name: str, timeout_s: float) -> None:
        self._name = name
        self._offset = 0
        self._timeout_s = timeout_s
        self._errors: dict[str, str] = {}
        self.codes: set[grpc.StatusCode] = set()
        self.completed_by = ""
        self.is_resumed = False

    def __str__(self) -> str:
        return "; ".join(f"{name}: {message}" for name, message in self._errors.items())

    async def ask(self, masters: Mapping[str, grpc.aio.Channel]) -> AsyncIterator[bytes]:
        """Yield the rest of the file, as far as these masters provide it."""
        self._errors = {}
        self.codes = set()
        for master, channel in masters.items():
            request = content_pb2.GetContentRequest(name=self._name, offset=self._offset)
            call = content_pb2_grpc.ContentStub(channel).Get(request)
            pieces = aiter(call)
            try:
                while piece := await self._receive(pieces):
                    self._offset += len(piece.data)
                    yield piece.data
            except TimeoutError:
                self._errors[master] = "it does not respond"
                self.codes.add(grpc.StatusCode.DEADLINE_EXCEEDED)
                self._timeout_s *= 2
            except grpc.aio.AioRpcError as error:
                if error.code() is grpc.StatusCode.UNAVAILABLE:
                    self._errors[master] = "it cannot be reached"
                else:
                    self._errors[master] = str(error.details())
                self.codes.add(error.code())
            else:
                self.completed_by = master
                self.is_resumed = request.offset > 0
                return
            finally:
                call.cancel()

    async def _receive(
        self, pieces: AsyncIterator[content_pb2.ContentChunk]
    ) -> content_pb2.ContentChunk | None:
        async with asyncio.timeout(self._timeout_s):
            return await anext(pieces, None)
