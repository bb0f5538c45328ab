"""Streamed replies are limited in number, and slow readers time out."""

import asyncio

import pytest

from tests.harness.master.fake_context import FakeContext
from tests.harness.virtual_time_loop import run_in_virtual_time
from trimast.auth.principal import Principal, acting_for
from trimast.master.server.streamed_replies import (
    READ_TIMEOUT_S,
    ReplyAborted,
    StreamedReplies,
    write,
)
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.protos.trimast.v1 import cluster_pb2

Context = FakeContext[cluster_pb2.BackupReply]
MESSAGE = cluster_pb2.BackupReply()


async def two_messages(responses: StreamedReplies, context: Context) -> None:
    async with responses.one_reply(context):
        await write(context, MESSAGE)
        await write(context, MESSAGE)


def test_concurrent_replies_are_limited() -> None:
    async def story() -> None:
        responses = StreamedReplies("tales", 2)
        contexts = [Context() for _ in range(2)]
        for context in contexts:
            context.may_go_on.clear()
        telling = [asyncio.create_task(two_messages(responses, context)) for context in contexts]
        await asyncio.sleep(0)
        refused = Context()
        with pytest.raises(ReplyAborted, match="2 tales are in progress already"):
            await two_messages(responses, refused)
        assert refused.sent == []
        contexts[0].may_go_on.set()
        await telling[0]
        await two_messages(responses, Context())
        telling[1].cancel()  # As gRPC does when a client disconnects.
        await asyncio.gather(telling[1], return_exceptions=True)
        contexts = [Context() for _ in range(2)]
        await asyncio.gather(*(two_messages(responses, context) for context in contexts))

    run_in_virtual_time(story())


def test_a_client_that_reads_slowly_leaves_replies_for_others() -> None:
    async def story() -> None:
        responses = StreamedReplies("tales", 2)
        slow = Context()
        slow.may_go_on.clear()
        with acting_for(Principal(IdentityKind.USER, "ann", Grant(Level.VIEWER))):
            telling = asyncio.create_task(two_messages(responses, slow))
            await asyncio.sleep(0)
            with pytest.raises(
                ReplyAborted, match=r"ann has reached the limit of open calls \(1\)"
            ):
                await two_messages(responses, Context())
        await two_messages(responses, Context())
        telling.cancel()
        await asyncio.gather(telling, return_exceptions=True)

    run_in_virtual_time(story())


def test_slow_readers_time_out_and_free_their_place() -> None:
    async def story() -> None:
        responses = StreamedReplies("tales", 1)
        context = Context()
        context.may_go_on.clear()
        with pytest.raises(ReplyAborted, match="the client reads too slowly"):
            await two_messages(responses, context)
        assert asyncio.get_running_loop().time() == READ_TIMEOUT_S
        await two_messages(responses, Context())

    run_in_virtual_time(story())


def test_the_timeout_counts_for_each_message() -> None:
    async def story() -> None:
        context = Context()
        loop = asyncio.get_running_loop()
        context.may_go_on.clear()
        telling = asyncio.create_task(two_messages(StreamedReplies("tales", 1), context))
        loop.call_later(READ_TIMEOUT_S - 1, context.may_go_on.set)
        await telling
        assert len(context.sent) == 2

    run_in_virtual_time(story())
