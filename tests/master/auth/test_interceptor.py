import asyncio
import itertools
import json
from collections.abc import AsyncIterable, AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import grpc
import grpc.aio
import pytest
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from trimast.auth.access_log import AccessLog
from trimast.auth.principal import Principal, RulesMissing, Unidentified
from trimast.master.auth.interceptor import CallCounts, Caller, CallLimits, caller_of, end_call
from trimast.master.server.streams import IdleStreamError, IdleStreams
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.net.client.coroutine_thread import run_on_new_loop
from trimast.net.grpc.channel import open_channel
from trimast.net.grpc.server import new_grpc_server, start_grpc_server
from trimast.net.server.call_limits import ClientCalls
from trimast.protos.mesos.v1.scheduler import scheduler_pb2
from trimast.protos.trimast.v1 import (
    agent_link_pb2,
    agent_link_pb2_grpc,
    cluster_pb2,
    cluster_pb2_grpc,
    content_pb2,
    content_pb2_grpc,
    scheduler_link_pb2,
    scheduler_link_pb2_grpc,
)

_Context = grpc.aio.ServicerContext[Any, Any]
_HELLO = agent_link_pb2.AgentMessage(hello=agent_link_pb2.Hello(agent_id="a1"))


class _Agents(agent_link_pb2_grpc.AgentLinkServicer):
    """Welcomes each agent, and keeps its stream open until the agent closes it."""

    async def Connect(  # noqa: N802 - gRPC's name
        self, request_iterator: AsyncIterator[agent_link_pb2.AgentMessage], context: _Context
    ) -> AsyncIterator[agent_link_pb2.MasterMessage]:
        yield agent_link_pb2.MasterMessage(epoch=1)
        async for _ in request_iterator:
            pass


class _WaitingForHello(agent_link_pb2_grpc.AgentLinkServicer):
    """Welcomes agents after their hello, as masters do."""

    idle: IdleStreams

    async def Connect(  # noqa: N802 - gRPC's name
        self, request_iterator: AsyncIterator[agent_link_pb2.AgentMessage], context: _Context
    ) -> AsyncIterator[agent_link_pb2.MasterMessage]:
        try:
            async for _ in self.idle.with_deadline(request_iterator):
                yield agent_link_pb2.MasterMessage(epoch=1)
        except IdleStreamError as idle:
            await context.abort(idle.code, str(idle))


class _Frameworks(scheduler_link_pb2_grpc.SchedulerLinkServicer):
    async def SubscribeBatched(  # noqa: N802 - gRPC's name
        self, request_iterator: AsyncIterator[scheduler_link_pb2.Calls], context: _Context
    ) -> AsyncIterator[scheduler_link_pb2.Events]:
        heartbeat = scheduler_pb2.Event(type=scheduler_pb2.Event.HEARTBEAT)
        yield scheduler_link_pb2.Events(events=[heartbeat])
        async for _ in request_iterator:
            pass

    async def Subscribe(  # noqa: N802 - gRPC's name
        self, request_iterator: AsyncIterator[scheduler_pb2.Call], context: _Context
    ) -> AsyncIterator[scheduler_pb2.Event]:
        yield scheduler_pb2.Event(type=scheduler_pb2.Event.HEARTBEAT)


class _Operators(cluster_pb2_grpc.ClusterServicer):
    async def GetLeader(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.GetLeaderRequest, context: _Context
    ) -> cluster_pb2.GetLeaderReply:
        return cluster_pb2.GetLeaderReply(master_id="m1")

    async def WatchLeader(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.WatchLeaderRequest, context: _Context
    ) -> cluster_pb2.WatchLeaderReply:
        await asyncio.Event().wait()
        raise AssertionError("nothing ends this")

    async def Teardown(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.TeardownRequest, context: _Context
    ) -> cluster_pb2.TeardownReply:
        return cluster_pb2.TeardownReply()


class _Files(content_pb2_grpc.ContentServicer):
    async def Get(  # noqa: N802 - gRPC's name
        self, request: content_pb2.GetContentRequest, context: _Context
    ) -> AsyncIterator[content_pb2.ContentChunk]:
        yield content_pb2.ContentChunk(data=b"x")


class _Client:
    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.channel = channel
        self.agents = agent_link_pb2_grpc.AgentLinkStub(channel)
        self.frameworks = scheduler_link_pb2_grpc.SchedulerLinkStub(channel)
        self.operators = cluster_pb2_grpc.ClusterStub(channel)


@asynccontextmanager
async def _limited(
    registry: CollectorRegistry,
    *,
    agents: agent_link_pb2_grpc.AgentLinkServicer | None = None,
    **settings: Any,
) -> AsyncIterator[_Client]:
    given = {"agents_max": 1, "frameworks_max": 1, "operator_calls_max": 1, **settings}
    call_limits = CallLimits("m1", registry=registry, **given)
    server = new_grpc_server(call_limits)
    if isinstance(agents, _WaitingForHello):
        agents.idle = call_limits.idle_agents
    agent_link_pb2_grpc.add_AgentLinkServicer_to_server(agents or _Agents(), server)
    scheduler_link_pb2_grpc.add_SchedulerLinkServicer_to_server(_Frameworks(), server)
    cluster_pb2_grpc.add_ClusterServicer_to_server(_Operators(), server)  # type: ignore[abstract]
    content_pb2_grpc.add_ContentServicer_to_server(_Files(), server)  # type: ignore[abstract]
    port = await start_grpc_server(server, host="127.0.0.1", port=0)
    channel = open_channel(f"127.0.0.1:{port}", None)
    try:
        yield _Client(channel)
    finally:
        await channel.close()
        await server.stop(None)
        # Otherwise gRPC reports the end of open streams to this event loop after it has closed.
        if calls := asyncio.all_tasks() - {asyncio.current_task()}:
            await asyncio.wait(calls, timeout=10)


def test_many_agents_do_not_lock_out_frameworks_or_operators() -> None:
    async def main() -> None:
        async with _limited(CollectorRegistry(), agents_max=2) as client:
            connected = [client.agents.Connect() for _ in range(2)]
            for agent in connected:
                assert (await _first(agent)).epoch == 1
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await _greet(client)
            assert refused.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
            assert refused.value.details() == (
                "m1 serves at most 2 agents at a time, and the limit is reached; "
                "raise agents_max with trimast config, or try again later"
            )
            assert (await _first(client.frameworks.SubscribeBatched())).events
            await client.operators.Teardown(cluster_pb2.TeardownRequest())
            who = await client.operators.GetLeader(cluster_pb2.GetLeaderRequest())
            assert who.master_id == "m1"

    run_on_new_loop(main())


def test_finished_calls_are_counted_by_method_and_status() -> None:
    async def main() -> None:
        registry = CollectorRegistry()
        async with _limited(registry, agents_max=0) as client:
            with pytest.raises(grpc.aio.AioRpcError):
                await _greet(client)
            await client.operators.GetLeader(cluster_pb2.GetLeaderRequest())
            assert _ended(registry, "AgentLink/Connect", "RESOURCE_EXHAUSTED") == 1
            assert _ended(registry, "Cluster/GetLeader", "OK") == 1
            timed = "trimast_master_grpc_call_seconds_count"
            assert registry.get_sample_value(timed, {"method": "Cluster/GetLeader"}) == 1
            assert registry.get_sample_value(timed, {"method": "AgentLink/Connect"}) is None

    run_on_new_loop(main())


@pytest.mark.parametrize(
    ("method", "agents_max", "code"),
    [
        ("Cluster/GetLeader", 1, "INVALID_ARGUMENT"),
        ("Content/Get", 1, "INVALID_ARGUMENT"),
        ("AgentLink/Connect", 1, "INVALID_ARGUMENT"),
        ("AgentLink/Connect", 0, "RESOURCE_EXHAUSTED"),
    ],
)
def test_a_malformed_message_is_refused_without_a_traceback(
    caplog: pytest.LogCaptureFixture, method: str, agents_max: int, code: str
) -> None:
    async def main() -> None:
        registry = CollectorRegistry()
        async with _limited(registry, agents=_WaitingForHello(), agents_max=agents_max) as client:
            call: Any = client.channel.unary_unary(f"/trimast.v1.{method}")
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await call(b"\xff")
            assert refused.value.code().name == code
        assert _ended(registry, method, code) == 1

    run_on_new_loop(main())
    assert caplog.records == []


def test_idle_streams_are_displaced_by_agents() -> None:
    async def main() -> None:
        registry, waiting = CollectorRegistry(), _WaitingForHello()
        async with _limited(registry, agents=waiting, agents_max=3) as client:
            idle = [client.agents.Connect() for _ in range(3)]
            async with asyncio.timeout(5):
                while len(waiting.idle) < 3:  # noqa: ASYNC110
                    await asyncio.sleep(0.001)
                agents = [client.agents.Connect() for _ in range(3)]
                for agent in agents:
                    await agent.write(_HELLO)
                    reply = await agent.read()
                    assert isinstance(reply, agent_link_pb2.MasterMessage)
                for displaced in idle:
                    with pytest.raises(grpc.aio.AioRpcError, match="no hello arrived"):
                        await displaced.read()
                with pytest.raises(grpc.aio.AioRpcError, match="serves at most 3 agents"):
                    await _greet(client)

    run_on_new_loop(main())


def test_clients_waiting_for_the_next_leader_do_not_block_lookups() -> None:
    async def main() -> None:
        async with _limited(CollectorRegistry()) as client, asyncio.timeout(10):
            request = cluster_pb2.WatchLeaderRequest()
            watching = [client.operators.WatchLeader(request) for _ in range(10)]
            # Concurrent calls may arrive in any order: two of them wait, and all others return.
            ended = asyncio.as_completed([call.code() for call in watching])
            for code in itertools.islice(ended, 8):
                assert await code is grpc.StatusCode.RESOURCE_EXHAUSTED
            who = await client.operators.GetLeader(cluster_pb2.GetLeaderRequest())
            assert who.master_id == "m1"

    run_on_new_loop(main())


def test_a_disconnected_agent_frees_its_place() -> None:
    async def main() -> None:
        registry = CollectorRegistry()
        async with _limited(registry) as client:
            first = client.agents.Connect()
            await first.read()
            assert _open(registry, Caller.AGENT) == 1
            await first.done_writing()
            assert await first.read() is grpc.aio.EOF
            assert _open(registry, Caller.AGENT) == 0
            assert (await _first(client.agents.Connect())).epoch == 1

    run_on_new_loop(main())


def test_refusals_are_counted_one_by_one_and_logged_together() -> None:
    async def main() -> None:
        registry = CollectorRegistry()
        async with _limited(registry) as client:
            agent = client.agents.Connect()
            await agent.read()
            with capture_logs() as logs:
                for _ in range(3):
                    with pytest.raises(grpc.aio.AioRpcError):
                        await _greet(client)
            [logged] = logs
            assert logged["event"] == "calls_refused"
            assert (logged["kind"], logged["limit"], logged["refused"]) == ("agent", 1, 1)
            refused = registry.get_sample_value(
                "trimast_master_calls_refused_total", {"kind": "agent"}
            )
            assert refused == 3

    run_on_new_loop(main())


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (Unidentified, grpc.StatusCode.PERMISSION_DENIED),
        (RulesMissing, grpc.StatusCode.UNAVAILABLE),
    ],
)
def test_refused_users_receive_the_reason_from_every_kind_of_call(
    error: type[Unidentified], code: grpc.StatusCode
) -> None:
    async def main() -> None:
        def identify(_context: _Context) -> Principal:
            raise error("not you")

        async with _limited(CollectorRegistry(), identify=identify) as client:
            with pytest.raises(grpc.aio.AioRpcError) as from_stream:
                await _greet(client)
            with pytest.raises(grpc.aio.AioRpcError) as from_call:
                await client.operators.GetLeader(cluster_pb2.GetLeaderRequest())
            files = content_pb2_grpc.ContentStub(client.channel)
            with pytest.raises(grpc.aio.AioRpcError) as from_listing:
                await _first(files.Get(content_pb2.GetContentRequest()))
            for refused in (from_stream, from_call, from_listing):
                assert refused.value.code() is code
                assert refused.value.details() == "not you"

    run_on_new_loop(main())


def test_refused_calls_are_noted_with_what_they_ask_for(tmp_path: Path) -> None:
    viewer = Principal(IdentityKind.USER, "vera", Grant(Level.VIEWER))
    log = AccessLog(tmp_path)

    async def main() -> None:
        async with _limited(
            CollectorRegistry(), identify=lambda _context: viewer, begin_access_log=log.begin_call
        ) as client:
            kill = cluster_pb2.TeardownRequest(framework_id="f")
            with pytest.raises(grpc.aio.AioRpcError, match="does not allow control"):
                await client.operators.Teardown(kill)
            with pytest.raises(grpc.aio.AioRpcError, match="does not allow run"):
                await _first(client.frameworks.SubscribeBatched())

    run_on_new_loop(main())
    entries = [json.loads(line) for line in log.file.lines()]
    assert [(each["by"], each["from"], each["action"]) for each in entries] == [
        ("vera", "127.0.0.1", 'Cluster/Teardown framework_id: "f"'),
        ("vera", "127.0.0.1", "run a framework"),
    ]


def test_one_client_cannot_use_up_the_calls_of_all() -> None:
    async def main() -> None:
        names = itertools.chain(["ann"] * 3, itertools.repeat("ben"))

        def identify(_context: _Context) -> Principal:
            return Principal(IdentityKind.USER, next(names), Grant(Level.DEVELOPER))

        async with _limited(
            CollectorRegistry(), frameworks_max=10, identify=identify, clients=ClientCalls(2)
        ) as client:
            held = [client.frameworks.SubscribeBatched() for _ in range(2)]
            for each in held:
                await each.read()
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await _first(client.frameworks.SubscribeBatched())
            assert refused.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
            assert refused.value.details() == "ann has reached the limit of open calls (2)"
            assert (await _first(client.frameworks.SubscribeBatched())).events

    run_on_new_loop(main())


@pytest.mark.parametrize(
    ("method", "caller"),
    [
        ("/trimast.v1.AgentLink/Connect", Caller.AGENT),
        ("/trimast.v1.SchedulerLink/Subscribe", Caller.FRAMEWORK),
        ("/trimast.v1.Cluster/GetLeader", Caller.LOOKUP),
        ("/trimast.v1.Cluster/WatchLeader", Caller.WATCHER),
        ("/trimast.v1.Cluster/Teardown", Caller.OPERATOR),
    ],
)
def test_the_kind_of_caller_follows_from_the_method(method: str, caller: Caller) -> None:
    assert caller_of(method) is caller


def test_agents_that_lack_file_descriptors_are_told_so() -> None:
    limits = CallLimits(
        "m1",
        agents_max=9,
        frameworks_max=1,
        operator_calls_max=1,
        registry=CollectorRegistry(),
        room_for_agents=2,
    )
    assert limits.refusal(Caller.AGENT, 1, "peer") is None
    assert "raise the hard limit of open files" in str(limits.refusal(Caller.AGENT, 2, "peer"))


async def _greet(client: _Client) -> None:
    """As agents do: the refusal must not make this write fail."""
    agent = client.agents.Connect()
    await agent.write(_HELLO)
    await agent.read()


async def _first[ReplyT](stream: AsyncIterable[ReplyT]) -> ReplyT:
    return await anext(aiter(stream))


def _ended(registry: CollectorRegistry, method: str, code: str) -> float | None:
    labels = {"method": method, "code": code}
    return registry.get_sample_value("trimast_master_grpc_calls_total", labels)


def _open(registry: CollectorRegistry, caller: Caller) -> float | None:
    return registry.get_sample_value("trimast_master_calls_open", {"kind": caller.value})


METHOD = "/trimast.v1.Cluster/GetLeader"


@pytest.mark.parametrize(
    ("raised", "status", "code"),
    [
        (None, 0, "OK"),
        (asyncio.CancelledError(), 0, "CANCELLED"),
        (grpc.aio.InternalError("the client left during a write"), 0, "CANCELLED"),
        (RuntimeError("aborted"), grpc.StatusCode.NOT_FOUND, "NOT_FOUND"),
        (RuntimeError("a bug"), 0, "UNKNOWN"),
    ],
)
def test_calls_are_counted_by_status(
    raised: BaseException | None, status: object, code: str
) -> None:
    registry = CollectorRegistry()
    counts = CallCounts(registry)
    context: Any = SimpleNamespace(code=lambda: status)
    with suppress(BaseException), counts.counting(METHOD, context, is_timed=True):
        if raised is not None:
            raise raised
    labels = {"method": "Cluster/GetLeader", "code": code}
    assert registry.get_sample_value("trimast_master_grpc_calls_total", labels) == 1
    timed = "trimast_master_grpc_call_seconds_count"
    assert registry.get_sample_value(timed, {"method": "Cluster/GetLeader"}) == 1


def test_streams_are_not_timed() -> None:
    registry = CollectorRegistry()
    context: Any = SimpleNamespace(code=lambda: 0)
    with CallCounts(registry).counting(METHOD, context, is_timed=False):
        pass
    timed = "trimast_master_grpc_call_seconds_count"
    assert registry.get_sample_value(timed, {"method": "Cluster/GetLeader"}) is None


def _expire_soon() -> None:
    """End the current call in its next wait, and again, as further changes of access would."""
    task = asyncio.current_task()
    assert task is not None
    loop = asyncio.get_running_loop()

    def expire() -> None:
        if not task.done():
            end_call(task, "it has expired")
            loop.call_soon(expire)

    loop.call_soon(expire)


class _Expiring(agent_link_pb2_grpc.AgentLinkServicer):
    """Sends two replies and waits. The credentials expire after `replies_before` of them."""

    def __init__(self, replies_before: int, reply_bytes: int) -> None:
        self._replies_before = replies_before
        self._reply = agent_link_pb2.MasterMessage()
        self._reply.MergeFromString(b"\xf8\x7f\x00" * (reply_bytes // 3))  # Unknown fields.
        self.closed = asyncio.Event()

    async def Connect(  # noqa: N802 - gRPC's name
        self, request_iterator: AsyncIterator[agent_link_pb2.AgentMessage], context: _Context
    ) -> AsyncIterator[agent_link_pb2.MasterMessage]:
        try:
            for _ in range(self._replies_before):
                yield agent_link_pb2.MasterMessage()
            _expire_soon()
            for _ in range(2 - self._replies_before):
                yield self._reply
            await asyncio.Event().wait()
        finally:
            self.closed.set()


@pytest.mark.parametrize("reply_bytes", [0, 3_000_000], ids=["small", "large"])
@pytest.mark.parametrize("replies_before", [0, 1, 2], ids=["first write", "later write", "idle"])
def test_a_client_learns_that_its_stream_was_closed_for_its_credentials(
    caplog: pytest.LogCaptureFixture, replies_before: int, reply_bytes: int
) -> None:
    """Otherwise an agent would keep waiting at a master that will never invite it."""

    async def main() -> None:
        agents = _Expiring(replies_before, reply_bytes)
        async with _limited(CollectorRegistry(), agents=agents) as client:
            call = client.agents.Connect(timeout=20)
            # A client must not keep its session by refusing to read.
            await asyncio.wait_for(agents.closed.wait(), 20)
            with pytest.raises(grpc.aio.AioRpcError, match="it has expired"):
                _ = [reply async for reply in call]

    run_on_new_loop(main())
    assert caplog.records == []


@pytest.mark.parametrize(
    ("method", "agents_max", "details"),
    [
        ("Cluster/WatchLeader", 1, "it has expired"),
        ("AgentLink/Connect", 0, "it has expired"),
        ("Cluster/Teardown", 1, "does not allow|may not"),
    ],
    ids=["without a stream", "before a refusal", "during a refusal"],
)
def test_other_calls_with_outdated_credentials_get_one_status(
    caplog: pytest.LogCaptureFixture, method: str, agents_max: int, details: str
) -> None:
    def identify(_context: _Context) -> Principal:
        _expire_soon()
        return Principal(IdentityKind.AGENT, "a1", None)

    async def main() -> None:
        async with _limited(
            CollectorRegistry(), identify=identify, agents_max=agents_max
        ) as client:
            call: Any = client.channel.unary_unary(f"/trimast.v1.{method}")
            with pytest.raises(grpc.aio.AioRpcError, match=details):
                await call(b"", timeout=20)

    run_on_new_loop(main())
    assert caplog.records == []
