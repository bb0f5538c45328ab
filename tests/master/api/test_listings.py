"""Listings are consistent, sent in batches, and limited in number."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any, cast

import grpc
import grpc.aio
import pytest

from master.api import listings as api_listings
from master.api.cluster_service import ClusterService
from master.api.listings import (
    BATCH_ROWS_MAX,
    LISTINGS_MAX,
    READ_TIMEOUT_S,
    ListingSender,
    RowSource,
    StreamedReplies,
    message_of,
    write,
)
from master.server.leader_check import LeaderCheck
from master.server.peers import MasterAddress
from master.server.registry_log import RegistryLog
from master.views.rows import OfferRow, task_rows
from protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc
from tests.master.led_cluster import FRAMEWORK, a_cluster_with_agent_and_framework, a_task
from tests.master.server.fake_context import Aborted, FakeContext
from tests.virtual_time_loop import run_in_virtual_time
from trimast.auth.principal import Principal, acting_for
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId, FrameworkId, OfferId, TaskId, TaskKey
from trimast.net.grpc_server import new_grpc_server, start_grpc_server
from trimast.net.messages import BATCH_BYTES_MAX

MANY = 3 * BATCH_ROWS_MAX + 1

Context = FakeContext[cluster_pb2.ListTasksReply]
MaybeRow = cluster_pb2.TaskRow | None


class ShortSlice:
    is_over = True


class EndlessSlice:
    is_over = False


def numbered(rows: int) -> list[MaybeRow]:
    return [cluster_pb2.TaskRow(id=str(number)) for number in range(rows)]


def listing_of(rows: Iterable[MaybeRow]) -> RowSource[cluster_pb2.TaskRow]:
    return RowSource(
        iter(rows),
        lambda tasks: cluster_pb2.ListTasksReply(tasks=tasks, leading=True, applied_index=7),
    )


async def sent(context: Context, rows: Iterable[MaybeRow], listings: ListingSender) -> None:
    await listings.send(cast(Any, context), lambda: listing_of(rows))


def ids(context: Context) -> list[str]:
    return [row.id for batch in context.sent for row in batch.tasks]


def test_many_rows_are_sent_in_batches_with_the_same_header() -> None:
    async def story() -> None:
        context = Context()
        await sent(context, numbered(MANY), ListingSender())
        assert ids(context) == [str(number) for number in range(MANY)]
        assert len(context.sent) >= 4
        assert {(batch.leading, batch.applied_index) for batch in context.sent} == {(True, 7)}
        assert all(0 < len(batch.tasks) <= BATCH_ROWS_MAX for batch in context.sent)

    asyncio.run(story())


@pytest.mark.parametrize("rows", [[], [None], [None] * (2 * BATCH_ROWS_MAX)])
def test_an_empty_listing_is_one_message(rows: list[MaybeRow]) -> None:
    async def story() -> None:
        context = Context()
        await sent(context, rows, ListingSender())
        assert context.sent == [cluster_pb2.ListTasksReply(leading=True, applied_index=7)]

    asyncio.run(story())


def test_messages_stay_below_the_limit_of_grpc() -> None:
    async def story() -> None:
        context = Context()
        rows = [cluster_pb2.TaskRow(message="x" * (BATCH_BYTES_MAX // 2)) for _ in range(20)]
        await sent(context, rows, ListingSender())
        assert len(ids(context)) == 20
        assert max(batch.ByteSize() for batch in context.sent) <= BATCH_BYTES_MAX + 100

    asyncio.run(story())


def test_a_batch_ends_with_its_slice(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(api_listings, "Slice", ShortSlice)

    async def story() -> None:
        context = Context()
        await sent(context, numbered(3), ListingSender())
        assert [len(batch.tasks) for batch in context.sent] == [1, 1, 1]

    asyncio.run(story())


@pytest.mark.parametrize("rows", [numbered(3), [None] * 3])
def test_other_work_runs_between_slices_without_rows(
    rows: list[MaybeRow], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(api_listings, "Slice", ShortSlice)

    async def story() -> None:
        turns = 0

        def another() -> None:
            nonlocal turns
            turns += 1
            loop.call_soon(another)

        loop = asyncio.get_running_loop()
        loop.call_soon(another)
        await sent(Context(), rows, ListingSender())
        assert turns >= 3

    asyncio.run(story())


def test_concurrent_listings_take_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(api_listings, "Slice", EndlessSlice)

    async def story() -> None:
        order: list[str] = []

        class Noted(Context):
            def __init__(self, name: str) -> None:
                super().__init__()
                self._name = name

            async def write(self, message: cluster_pb2.ListTasksReply) -> None:
                order.append(self._name)
                await super().write(message)

        rows = numbered(4 * BATCH_ROWS_MAX)
        listings = ListingSender()
        await asyncio.gather(*(sent(Noted(name), rows, listings) for name in "ab"))
        assert sorted(order) == [*"aaaabbbb"]
        assert order[2:6] == [*"baba"]

    asyncio.run(story())


def test_a_listing_is_consistent_while_the_registry_changes() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    [record] = cluster.registry.tasks.values()
    tasks = cluster.registry.tasks
    tasks.clear()

    def put(number: int) -> None:
        task_id = TaskId(f"t{number}")
        tasks[TaskKey(FRAMEWORK, task_id)] = type(record)(FRAMEWORK, a_task(task_id), number, 1)

    for number in range(MANY):
        put(number)

    class Changing(Context):
        async def write(self, message: cluster_pb2.ListTasksReply) -> None:
            await super().write(message)
            tasks.pop(TaskKey(FRAMEWORK, TaskId(f"t{MANY - len(self.sent)}")), None)
            tasks.pop(TaskKey(FRAMEWORK, TaskId(f"t{len(self.sent)}")), None)
            put(MANY + len(self.sent))
            put(len(self.sent))  # The same id again, now the newest.

    def begin() -> RowSource[cluster_pb2.TaskRow]:
        rows = task_rows(cluster.registry, None, completed=True)
        return listing_of(message_of(cluster_pb2.TaskRow, row) for row in rows)

    async def story() -> None:
        context = Changing()
        await ListingSender().send(cast(Any, context), begin)
        assert ids(context) == [f"t{number}" for number in range(MANY)]

    asyncio.run(story())


def test_concurrent_listings_are_limited() -> None:
    async def story() -> None:
        listings = ListingSender()
        contexts = [Context() for _ in range(LISTINGS_MAX)]
        for context in contexts:
            context.may_go_on.clear()
        sending = [asyncio.create_task(sent(each, numbered(1), listings)) for each in contexts]
        await asyncio.sleep(0)
        refused = Context()
        with pytest.raises(Aborted, match="20 listings are in progress already"):
            await sent(refused, numbered(1), listings)
        assert refused.code is grpc.StatusCode.RESOURCE_EXHAUSTED
        for context in contexts:
            context.may_go_on.set()
        await asyncio.gather(*sending)
        assert {tuple(ids(context)) for context in contexts} == {("0",)}

    run_in_virtual_time(story())


def test_slow_readers_do_not_delay_others_and_time_out() -> None:
    async def story() -> None:
        listings = ListingSender()
        silent, other = Context(), Context()
        silent.may_go_on.clear()
        stuck = asyncio.create_task(sent(silent, numbered(MANY), listings))
        await sent(other, numbered(MANY), listings)
        assert len(ids(other)) == MANY
        with pytest.raises(Aborted, match="the client reads too slowly"):
            await stuck

    run_in_virtual_time(story())


def test_a_row_becomes_a_message_field_by_field() -> None:
    row = OfferRow(OfferId("o"), "outstanding", FrameworkId("f"), AgentId("a"), "cpus:1")
    assert message_of(cluster_pb2.OfferRow, row) == cluster_pb2.OfferRow(
        id="o", state="outstanding", framework_id="f", agent_id="a", resources="cpus:1"
    )


_Context = grpc.aio.ServicerContext[Any, Any]


class _Leader(cluster_pb2_grpc.ClusterServicer):
    """Answers with two batches, and refuses listings of tasks."""

    async def ListAgents(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.ListAgentsRequest, context: _Context
    ) -> AsyncIterator[cluster_pb2.ListAgentsReply]:
        assert not request.ask_leader
        for name in ("a1", "a2"):
            row = cluster_pb2.AgentRow(id=name, state="disconnected")
            yield cluster_pb2.ListAgentsReply(agents=[row], leading=True)

    async def ListOffers(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.ListOffersRequest, context: _Context
    ) -> cluster_pb2.ListOffersReply:
        return cluster_pb2.ListOffersReply(offers=[cluster_pb2.OfferRow(id="o1")])

    async def ListTasks(  # type: ignore[override] # noqa: N802 - gRPC's name
        self, request: cluster_pb2.ListTasksRequest, context: _Context
    ) -> None:
        await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "ask again later")


@asynccontextmanager
async def _follower_of(leader_id: str | None) -> AsyncIterator[ClusterService]:
    server = new_grpc_server()
    cluster_pb2_grpc.add_ClusterServicer_to_server(_Leader(), server)  # type: ignore[abstract]
    port = await start_grpc_server(server, host="127.0.0.1", port=0)
    address = MasterAddress("", f"127.0.0.1:{port}", "")
    leader_check = LeaderCheck(
        leadership=cast(Any, SimpleNamespace(leader=None)),
        directory=cast(Any, SimpleNamespace(own_id="m2", find={"m1": address}.get, identity=None)),
        replicated_log=cast(
            Any, SimpleNamespace(status=lambda: SimpleNamespace(leader_id=leader_id))
        ),
    )
    try:
        yield ClusterService(leader_check, RegistryLog(), cast(Any, None), cast(Any, None))
    finally:
        await server.stop(None)


def test_a_follower_forwards_listings_on_request() -> None:
    async def story() -> None:
        context: FakeContext[cluster_pb2.ListAgentsReply] = FakeContext()
        async with _follower_of("m1") as follower:
            asked = cluster_pb2.ListAgentsRequest(ask_leader=True)
            await follower.ListAgents(asked, cast(Any, context))
            offers = cluster_pb2.ListOffersRequest(ask_leader=True)
            answer = await follower.ListOffers(offers, cast(Any, context))
        assert [row.id for reply in context.sent for row in reply.agents] == ["a1", "a2"]
        assert all(reply.leading for reply in context.sent)
        assert [offer.id for offer in answer.offers] == ["o1"]

    asyncio.run(story())


@pytest.mark.parametrize(
    ("leader_id", "code", "text"),
    [
        ("m1", grpc.StatusCode.RESOURCE_EXHAUSTED, "m1, through m2: ask again later"),
        (None, grpc.StatusCode.FAILED_PRECONDITION, "m2 is not the leader, and knows of none"),
    ],
)
def test_errors_of_the_leader_are_returned(
    leader_id: str | None, code: grpc.StatusCode, text: str
) -> None:
    async def story() -> None:
        context: FakeContext[cluster_pb2.ListTasksReply] = FakeContext()
        async with _follower_of(leader_id) as follower:
            asked = cluster_pb2.ListTasksRequest(ask_leader=True)
            with pytest.raises(Aborted, match=text):
                await follower.ListTasks(asked, cast(Any, context))
        assert context.code is code

    asyncio.run(story())


MESSAGE = cluster_pb2.ListTasksReply()


async def two_messages(answers: StreamedReplies, context: Context) -> None:
    async with answers.one_reply(cast(Any, context)):
        await write(cast(Any, context), MESSAGE)
        await write(cast(Any, context), MESSAGE)


def test_concurrent_replies_are_limited() -> None:
    async def story() -> None:
        answers = StreamedReplies("tales", 2)
        contexts = [Context() for _ in range(2)]
        for context in contexts:
            context.may_go_on.clear()
        telling = [asyncio.create_task(two_messages(answers, context)) for context in contexts]
        await asyncio.sleep(0)
        refused = Context()
        with pytest.raises(Aborted, match="2 tales are in progress already"):
            await two_messages(answers, refused)
        assert (refused.code, refused.sent) == (grpc.StatusCode.RESOURCE_EXHAUSTED, [])
        contexts[0].may_go_on.set()
        await telling[0]
        await two_messages(answers, Context())
        telling[1].cancel()  # As gRPC does when a client disconnects.
        await asyncio.gather(telling[1], return_exceptions=True)
        contexts = [Context() for _ in range(2)]
        await asyncio.gather(*(two_messages(answers, context) for context in contexts))

    run_in_virtual_time(story())


def test_a_client_that_reads_slowly_leaves_replies_for_others() -> None:
    async def story() -> None:
        answers = StreamedReplies("tales", 2)
        slow = Context()
        slow.may_go_on.clear()
        with acting_for(Principal(IdentityKind.USER, "ann", Grant(Level.VIEWER))):
            telling = asyncio.create_task(two_messages(answers, slow))
            await asyncio.sleep(0)
            with pytest.raises(Aborted, match=r"ann has reached the limit of open calls \(1\)"):
                await two_messages(answers, Context())
        await two_messages(answers, Context())
        telling.cancel()
        await asyncio.gather(telling, return_exceptions=True)

    run_in_virtual_time(story())


def test_slow_readers_time_out_and_free_their_place() -> None:
    async def story() -> None:
        answers = StreamedReplies("tales", 1)
        context = Context()
        context.may_go_on.clear()
        with pytest.raises(Aborted, match="the client reads too slowly"):
            await two_messages(answers, context)
        assert context.code is grpc.StatusCode.RESOURCE_EXHAUSTED
        assert asyncio.get_running_loop().time() == READ_TIMEOUT_S
        await two_messages(answers, Context())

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
