"""A fake master on a real port, which sends only what a test tells it to."""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from typing import Any, Self

import grpc.aio

from tests.harness.clients.cluster_of_fakes import FakeClusterService
from tests.harness.clients.fake_api import FakeApi
from trimast.master.server.grpc_status import abort
from trimast.mesos.codecs.offers import offer_to_proto
from trimast.mesos.codecs.statuses import status_to_proto
from trimast.model.framework import Offer
from trimast.model.ids import AgentId, FrameworkId, OfferId, TaskId
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason, StatusSource, StatusUpdate
from trimast.model.task_lifecycle import TaskState
from trimast.process.clock import wall_ms
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call, Event
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc, scheduler_link_pb2_grpc
from trimast.protos.trimast.v1.scheduler_link_pb2 import Calls, Events, StateCheck

WAIT_S = 5.0
FRAMEWORK = FrameworkId("framework-1")
AGENT = AgentId("agent-1")


class FakeStream:
    """The master's end of one subscription.

    Attributes:
        calls_together: Number of calls in each message.
    """

    def __init__(self) -> None:
        self.calls_together: list[int] = []
        self.checks: asyncio.Queue[StateCheck] = asyncio.Queue()
        self._calls: asyncio.Queue[Call] = asyncio.Queue()
        self._events: asyncio.Queue[Events | None] = asyncio.Queue()
        self.closed = asyncio.Event()

    async def next(self, kind: Call.Type.ValueType) -> Call:
        """Return the next call of this kind; earlier ones are skipped."""
        async with asyncio.timeout(WAIT_S):
            while True:
                call = await self._calls.get()
                if call.type == kind:
                    return call

    async def next_of_all(self) -> Call:
        async with asyncio.timeout(WAIT_S):
            return await self._calls.get()

    def subscribed(self, heartbeat_s: float = 15.0) -> None:
        event = Event(type=Event.SUBSCRIBED)
        event.subscribed.framework_id.value = FRAMEWORK
        event.subscribed.heartbeat_interval_seconds = heartbeat_s
        self.say(event)

    def offer(self, *names: str) -> None:
        event = Event(type=Event.OFFERS)
        event.offers.offers.extend(offer_to_proto(an_offer(name)) for name in names)
        self.say(event)

    def rescind(self, name: str) -> None:
        event = Event(type=Event.RESCIND)
        event.rescind.offer_id.value = name
        self.say(event)

    def update(self, update: StatusUpdate) -> None:
        event = Event(type=Event.UPDATE)
        event.update.status.CopyFrom(status_to_proto(update))
        self.say(event)

    def refuse(self, message: str) -> None:
        event = Event(type=Event.ERROR)
        event.error.message = message
        self.say(event)

    def say(self, event: Event) -> None:
        self._events.put_nowait(Events(events=[event]))

    def confirm(self, number: int) -> None:
        self._events.put_nowait(Events(confirmed_checks=[number]))

    def end(self) -> None:
        self._events.put_nowait(None)

    async def serve(self, requests: AsyncIterator[Calls]) -> AsyncIterator[Events]:
        reading = asyncio.create_task(self._read(requests))
        try:
            while (events := await self._events.get()) is not None:
                yield events
        finally:
            reading.cancel()
            self.closed.set()

    async def _read(self, requests: AsyncIterator[Calls]) -> None:
        async for calls in requests:
            self.calls_together.append(len(calls.calls))
            for call in calls.calls:
                self._calls.put_nowait(call)
                if call.type == Call.TEARDOWN:
                    self.end()
            for check in calls.checks:
                self.checks.put_nowait(check)


class FakeMaster(scheduler_link_pb2_grpc.SchedulerLinkServicer):
    """A master whose subscriptions a test controls.

    Attributes:
        leads: Its response to `GetLeader`, and whether it accepts subscriptions.
        peers: Further masters in its responses.
        cluster: Its `Cluster` service.
        is_full: Refuse the next subscription, like a master that has reached its limit.
        ends_with: Error for each subscription, after which another epoch begins.
    """

    def __init__(self, name: str = "m1", *, leads: bool = True) -> None:
        self.name = name
        self.leads = leads
        self.epoch = 1
        self.is_full = False
        self.ends_with: tuple[grpc.StatusCode, str] | None = None
        self.peers: list[FakeMaster] = []
        self.address = ""
        self.http = ""
        self.api = FakeApi(name, self._find_leader)
        self.is_short_of_space = False
        self.agents: list[dict[str, Any]] = []
        self.tasks: list[dict[str, Any]] = []
        self.api.responses |= {
            "GET /v1/status/master": self._status,
            "GET /v1/agents": lambda request: _filter(self.agents, id=request.query.get("name")),
            "GET /v1/tasks": lambda request: _filter(
                self.tasks,
                id=request.query.get("task_id"),
                framework_id=request.query.get("framework_id"),
            ),
        }
        self.cluster = FakeClusterService(self._describe_leader)
        self._streams: asyncio.Queue[FakeStream] = asyncio.Queue()

    async def __aenter__(self) -> Self:
        # Some fakes are never entered. A server that was never started cannot be stopped, and if it
        # lives until Python exits, its finalizer fails with "Error in sys.excepthook".
        self._server = grpc.aio.server()
        scheduler_link_pb2_grpc.add_SchedulerLinkServicer_to_server(self, self._server)
        cluster_pb2_grpc.add_ClusterServicer_to_server(self.cluster, self._server)
        self.address = f"127.0.0.1:{self._server.add_insecure_port('127.0.0.1:0')}"
        await self._server.start()
        await self.api.server.start()
        self.http = self.api.server.address
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._server.stop(None)
        await self.api.server.stop()

    def _status(self, _request: object) -> dict[str, Any]:
        leader, _ = self._find_leader() or (None, "")
        everyone = (self, *self.peers)
        return dict.fromkeys(("term", "configuration", "commit_index", "applied_index"), 3) | {
            "id": self.name,
            "cluster": "fake",
            "version": "1",
            "is_voter": True,
            "error": "",
            "clock_ms": wall_ms(),
            "certificates": {},
            "is_leader": self.leads,
            "leader": leader,
            "epoch": self.epoch,
            "is_short_of_space": self.is_short_of_space,
            "members": [
                {"id": m.name, "grpc": m.address, "http": m.http, "error": ""} for m in everyone
            ],
        }

    def _describe_leader(self) -> cluster_pb2.GetLeaderReply:
        everyone = [self, *self.peers]
        leader = next((master for master in everyone if master.leads), None)
        return cluster_pb2.GetLeaderReply(
            master_id=self.name,
            leading=self.leads,
            leader_id=leader.name if leader else "",
            leader_grpc=leader.address if leader else "",
            leader_http=leader.http if leader else "",
            term=3,
            epoch=self.epoch,
            commit_index=7,
            applied_index=7,
            masters=[
                cluster_pb2.MasterAddress(id=m.name, grpc=m.address, http=m.http) for m in everyone
            ],
        )

    def _find_leader(self) -> tuple[str, str] | None:
        return next(((m.name, m.http) for m in (self, *self.peers) if m.leads), None)

    async def stream(self) -> FakeStream:
        """Return the next subscription."""
        async with asyncio.timeout(WAIT_S):
            return await self._streams.get()

    def Subscribe(self, request_iterator: Any, context: Any) -> Any:  # noqa: N802
        raise NotImplementedError("the driver converses")

    async def SubscribeBatched(  # noqa: N802
        self,
        request_iterator: AsyncIterator[Calls],
        context: grpc.aio.ServicerContext[AsyncIterator[Calls], AsyncIterator[Events]],
    ) -> AsyncIterator[Events]:
        if not self.leads:
            await context.abort(grpc.StatusCode.FAILED_PRECONDITION, "not leading")
        if self.is_full:
            self.is_full = False
            await anext(request_iterator)
            await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "at most 1 framework")
        if self.ends_with is not None:
            await anext(request_iterator)
            self.epoch += 1
            await abort(context, *self.ends_with)
        stream = FakeStream()
        self._streams.put_nowait(stream)
        async for events in stream.serve(request_iterator):
            yield events


def a_row(kind: type, **fields: Any) -> dict[str, Any]:
    """Return a row of the HTTP API, with empty values in the other fields."""
    return dict.fromkeys(kind.__annotations__, "") | fields


def _filter(rows: list[dict[str, Any]], **wanted: str | None) -> list[dict[str, Any]]:
    return [
        row for row in rows if all(not text or row[key] == text for key, text in wanted.items())
    ]


def an_offer(name: str) -> Offer:
    return Offer(
        offer_id=OfferId(name),
        framework_id=FRAMEWORK,
        agent_id=AGENT,
        resources=Resources.of({"cpus": 4000, "mem": 4_096_000}),
        hostname="localhost",
        http_port=1,
    )


def an_update(
    task: str,
    state: TaskState,
    uuid: bytes = b"",
    reason: StatusReason | None = None,
    exit_code: int | None = None,
) -> StatusUpdate:
    """Return a committed report if there is a uuid, or else a reconciliation response."""
    return StatusUpdate(
        framework_id=FRAMEWORK,
        task_id=TaskId(task),
        agent_id=AGENT,
        state=state,
        source=StatusSource.EXECUTOR if uuid else StatusSource.MASTER,
        timestamp_ms=1_000,
        uuid=uuid,
        reason=reason if uuid or reason else StatusReason.RECONCILIATION,
        exit_code=exit_code,
    )


def uuid(number: int) -> bytes:
    return number.to_bytes(16, "big")


def run(story: Coroutine[Any, Any, None]) -> None:
    """Run a coroutine with a time limit.

    The limit is long because some tests start five processes, which takes 20 s on a busy machine.
    """

    async def with_an_end() -> None:
        async with asyncio.timeout(100):
            await story

    asyncio.run(with_an_end())


def offer_ids(call: Call) -> list[str]:
    ids: list[mesos_pb2.OfferID] = [*call.accept.offer_ids, *call.decline.offer_ids]
    return [offer_id.value for offer_id in ids]
