"""Asks masters which files they hold."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator, Mapping
from itertools import islice
from typing import Final

import grpc
import grpc.aio
from msgspec import Struct

from trimast.master.server.peers import MasterAddress, PeerDirectory
from trimast.model.ids import MasterId
from trimast.net.grpc.channel import open_channel
from trimast.protos.trimast.v1 import content_pb2, content_pb2_grpc

NAMES_MAX: Final = 1_000
TIMEOUT_S: Final = 3.0

Masters = Mapping[MasterId, MasterAddress]


class Survey(Struct, frozen=True):
    """A query about at most `NAMES_MAX` files; see `SurveyRequest` in content.proto."""

    names: frozenset[str]
    keep: bool = False
    copy: bool = False


class Holdings(Struct, frozen=True):
    """The response of one master; see `SurveyReply` in content.proto."""

    held: frozenset[str]
    partial_bytes: int = 0
    error: str = ""


def split_names(names: Iterable[str]) -> Iterator[frozenset[str]]:
    """Yield the names in batches that fit into a survey."""
    remaining = iter(names)
    while batch := frozenset(islice(remaining, NAMES_MAX)):
        yield batch


class Surveyor(Struct, frozen=True):
    """Sends a survey to several masters at once, so that a dead one delays no other response.

    Attributes:
        respond: Returns the response of this master. Raises OSError.
    """

    directory: PeerDirectory
    respond: Callable[[Survey], Awaitable[Holdings]]

    async def ask(
        self, masters: Masters, survey: Survey
    ) -> AsyncGenerator[tuple[MasterId, Holdings]]:
        """Yield the responses as they arrive. Masters that fail or time out are left out."""
        calls = {
            asyncio.create_task(self._ask_one(master_id, address, survey)): master_id
            for master_id, address in masters.items()
        }
        try:
            while calls:
                done, _ = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
                for call in done:
                    master_id = calls.pop(call)
                    if holdings := call.result():
                        yield master_id, holdings
        finally:
            for call in calls:
                call.cancel()
            await asyncio.gather(*calls, return_exceptions=True)

    async def _ask_one(
        self, master_id: MasterId, address: MasterAddress, survey: Survey
    ) -> Holdings | None:
        try:
            if master_id == self.directory.own_id:
                async with asyncio.timeout(TIMEOUT_S):
                    return await self.respond(survey)
            channel = open_channel(address.grpc, self.directory.identity)
            try:
                return await _ask_peer(channel, survey)
            finally:
                await channel.close()
        except grpc.aio.AioRpcError, OSError:
            return None


async def _ask_peer(channel: grpc.aio.Channel, survey: Survey) -> Holdings:
    request = content_pb2.SurveyRequest(names=survey.names, keep=survey.keep, copy=survey.copy)
    reply = await content_pb2_grpc.ContentStub(channel).Survey(request, timeout=TIMEOUT_S)
    return Holdings(survey.names.intersection(reply.held), reply.partial_bytes, reply.error)
