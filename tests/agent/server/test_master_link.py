"""The link to a master in this process, over real gRPC."""

import asyncio
from collections.abc import Awaitable, Callable
from random import Random
from typing import Any
from unittest.mock import patch

import grpc
import pytest
from google.protobuf.message import DecodeError
from structlog.testing import capture_logs

from tests.harness.agent.fake_master import CLUSTER_UUID, FakeMaster
from tests.harness.agent.one_agent import AGENT, FINISHED, INFO, RUNNING, STARTING
from trimast.agent.core.events import LinkClosed, LinkOpened, OrderReceived, UnreadableOrder
from trimast.agent.server import master_link, standby_streams
from trimast.agent.server.master_link import LinkEvent, MasterLink
from trimast.agent.server.standby_notice import StandbyNotice
from trimast.model.agent_link import (
    AgentRejected,
    Hello,
    LinkId,
    Ping,
    Pong,
    ReportsTaken,
    StatusReports,
    Welcome,
)
from trimast.net.grpc.leader_finder import LeaderFinder
from trimast.protos.trimast.v1 import agent_link_pb2


class Agent:
    """Sends a hello over every link, and records events."""

    def __init__(self, master: FakeMaster, *others: str) -> None:
        finder = LeaderFinder([master.address, *others], random=Random(1))
        notice = StandbyNotice(lambda: Hello(LinkId(0), AGENT, INFO, b"", 0), lambda: None)
        self.link = MasterLink(
            finder,
            random=Random(1),
            submit=self._on_event,
            notice=notice,
            cluster_uuid=lambda: master.cluster_uuid,
        )
        self.events: list[LinkEvent] = []
        self.changed = asyncio.Event()
        self.is_refusing = False

    def _on_event(self, event: LinkEvent) -> None:
        self.events.append(event)
        self.changed.set()
        if isinstance(event, LinkOpened):
            self.link.send(Hello(event.link_id, AGENT, INFO, b"", 0))
        elif self.is_refusing:
            self.link.close(event.link_id, "refused")
            self.link.open(epoch_min=0)

    async def until(self, is_true: Callable[[LinkEvent], bool]) -> LinkEvent:
        async with asyncio.timeout(20):
            while True:
                for event in self.events:
                    if is_true(event):
                        return event
                self.changed.clear()
                await self.changed.wait()

    async def until_welcome(self, link_id: int) -> None:
        await self.until(
            lambda e: (
                isinstance(e, OrderReceived)
                and e.link_id == link_id
                and isinstance(e.order, Welcome)
            )
        )

    async def until_closed(self, link_id: int) -> LinkClosed:
        closed = await self.until(lambda e: isinstance(e, LinkClosed) and e.link_id == link_id)
        assert isinstance(closed, LinkClosed)
        return closed


def tell(story: Callable[[FakeMaster, Agent], Awaitable[None]], **settings: Any) -> None:
    async def main() -> None:
        async with FakeMaster(**settings) as master:
            agent = Agent(master)
            agent.link.open(epoch_min=0)
            try:
                await story(master, agent)
            finally:
                await agent.link.stop()

    asyncio.run(main())


def test_the_agent_connects_to_the_leader() -> None:
    async def story(master: FakeMaster, agent: Agent) -> None:
        await agent.until_welcome(1)
        opened, received = agent.events
        assert opened == LinkOpened(LinkId(1))
        assert isinstance(received, OrderReceived)
        assert isinstance(received.order, Welcome)
        expected = Welcome(
            AGENT, received.order.master_id, 10_000, False, cluster_uuid=CLUSTER_UUID
        )
        assert received == OrderReceived(LinkId(1), 1, expected)

    tell(story)


def test_a_master_of_another_user_is_not_trusted(monkeypatch: pytest.MonkeyPatch) -> None:
    """It may have taken the port after the finder has checked the owner."""

    checked = asyncio.Event()

    def validate(_finder: LeaderFinder, _address: str, *, is_connected: bool) -> str | None:
        if is_connected:
            checked.set()
        return "belongs to bob" if is_connected else None

    monkeypatch.setattr(LeaderFinder, "validate_port_owner", validate)

    async def story(master: FakeMaster, agent: Agent) -> None:
        for _ in range(2):
            await checked.wait()
            checked.clear()
        assert (agent.events, master.said) == ([], [])

    tell(story)


def test_an_agent_leaves_a_frozen_leader_when_another_invites_it() -> None:
    async def story() -> None:
        async with FakeMaster() as first, FakeMaster(epoch=0, name="m-2") as second:
            agent = Agent(first, second.address, f"localhost:{second.port}")
            agent.link.open(epoch_min=0)
            await agent.until_welcome(1)
            await second.lead(2)
            assert (await agent.until_closed(1)).reason == "m-2 is now the leader"
            await agent.until_welcome(2)
            assert len(second.of_kind("hello")) == 1, "although it has two addresses"
            await agent.link.stop()

    asyncio.run(story())


def test_an_agent_tests_its_connection_when_a_ping_is_overdue() -> None:
    async def story(master: FakeMaster, agent: Agent) -> None:
        await agent.until_welcome(1)
        await master.until(lambda: bool(master.of_kind("pong")))
        assert not any(isinstance(event, LinkClosed) for event in agent.events)

    with patch.object(master_link, "FIRST_HEARTBEAT_S", 0.01):
        tell(story)


def test_reports_of_one_iteration_share_a_message() -> None:
    async def story(master: FakeMaster, agent: Agent) -> None:
        await agent.until_welcome(1)
        agent.link.send(StatusReports(LinkId(1), (STARTING,)))
        agent.link.send(StatusReports(LinkId(1), (RUNNING, FINISHED)))
        agent.link.send(Pong(LinkId(1)))
        await master.until(lambda: len(master.said) == 3)
        assert [message.WhichOneof("what") for message in master.said] == [
            "hello",
            "pong",
            "updates",
        ]
        assert master.reports == [STARTING, RUNNING, FINISHED]

    tell(story)


def test_many_reports_are_split_into_messages_in_order() -> None:
    async def story(master: FakeMaster, agent: Agent) -> None:
        await agent.until_welcome(1)
        agent.link.send(StatusReports(LinkId(1), (STARTING, RUNNING) * 1_000))
        await master.until(lambda: len(master.reports) == 2_000)
        assert master.reports == [STARTING, RUNNING] * 1_000
        assert len(master.of_kind("updates")) == 4

    tell(story, takes_reports=False)


def test_each_link_has_a_new_number() -> None:
    async def story(master: FakeMaster, agent: Agent) -> None:
        await agent.until_welcome(1)
        master.close_link()
        assert await agent.until_closed(1) == LinkClosed(LinkId(1), "the master closed the link")
        agent.link.open(epoch_min=0)
        await agent.until_welcome(2)

    tell(story)


def test_a_master_that_dies_is_noticed_at_once() -> None:
    async def story(master: FakeMaster, agent: Agent) -> None:
        await agent.until_welcome(1)
        await master.stop()
        await agent.until_closed(1)

    tell(story)


def test_a_master_that_cancels_a_call_as_it_stops_is_not_reported_as_unusable(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    calls = asyncio.Semaphore(0)

    async def cancel(_master: FakeMaster, _messages: object, context: Any) -> None:
        calls.release()
        await context.abort(grpc.StatusCode.CANCELLED)

    async def story(_master: FakeMaster, _agent: Agent) -> None:
        for _ in range(2):
            await calls.acquire()

    monkeypatch.setattr(FakeMaster, "Connect", cancel)
    with capture_logs() as logs:
        tell(story)
    assert "master_unusable" not in [entry["event"] for entry in logs]


def test_a_message_without_an_epoch_closes_the_link() -> None:
    async def story(master: FakeMaster, agent: Agent) -> None:
        await agent.until_welcome(1)
        master.send(agent_link_pb2.MasterMessage())
        closed = await agent.until_closed(1)
        assert closed.reason.startswith("invalid message from the master: ")

    tell(story)


def test_unreadable_orders_leave_the_link_open() -> None:
    async def story(master: FakeMaster, agent: Agent) -> None:
        await agent.until_welcome(1)
        master.send(agent_link_pb2.MasterMessage(epoch=master.epoch))
        master.run("t", "true", fence=0)
        master.order(Ping())
        await agent.until(lambda e: isinstance(e, OrderReceived) and e.order == Ping())
        orders = [event.order for event in agent.events if isinstance(event, OrderReceived)]
        assert [type(order) for order in orders] == [
            Welcome,
            UnreadableOrder,
            UnreadableOrder,
            Ping,
        ]

    tell(story)


def test_a_message_that_is_no_protobuf_leaves_the_link_open(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """gRPC passes it on as None."""
    read = agent_link_pb2.MasterMessage.FromString

    def broken(data: bytes) -> agent_link_pb2.MasterMessage:
        message = read(data)
        if message.HasField("taken"):
            raise DecodeError
        return message

    monkeypatch.setattr(agent_link_pb2.MasterMessage, "FromString", broken)

    async def story(master: FakeMaster, agent: Agent) -> None:
        await agent.until_welcome(1)
        master.order(ReportsTaken(()))
        master.order(Ping())
        await agent.until(lambda e: isinstance(e, OrderReceived) and e.order == Ping())
        assert isinstance(agent.events[-2], OrderReceived)
        assert isinstance(agent.events[-2].order, UnreadableOrder)

    tell(story)


def test_an_agent_that_refuses_its_registration_reconnects_more_and_more_slowly(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """For example because the master takes it for another agent."""
    attempts: list[int] = []

    def no_delay(attempt: int, *_: object, **__: object) -> int:
        attempts.append(attempt)
        return 0

    monkeypatch.setattr(standby_streams, "retry_delay_ms", no_delay)

    async def story(_master: FakeMaster, agent: Agent) -> None:
        agent.is_refusing = True
        await agent.until(lambda event: isinstance(event, LinkOpened) and event.link_id == 4)
        assert attempts == [0, 1, 2]

    tell(story)


def test_finding_the_leader_does_not_end_the_backoff_of_a_rejected_agent(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    limits_ms: list[int] = []
    searches = asyncio.Semaphore(0)
    restart = standby_streams.StandbyStreams.restart

    def delay_for_an_hour(*_: object, max_ms: int, **__: object) -> int:
        limits_ms.append(max_ms)
        return 3_600_000

    def count_search(streams: standby_streams.StandbyStreams, master_id: str, address: str) -> None:
        if limits_ms:
            restart(streams, master_id, address)
            searches.release()

    monkeypatch.setattr(standby_streams, "retry_delay_ms", delay_for_an_hour)
    monkeypatch.setattr(standby_streams.StandbyStreams, "restart", count_search)
    monkeypatch.setattr(master_link, "SEARCH_AFTER_MS", 20)

    async def story(master: FakeMaster, agent: Agent) -> None:
        master.rejection = AgentRejected("it is too small")
        agent.is_refusing = True
        async with asyncio.timeout(20):
            for _ in range(4):
                await searches.acquire()
        assert limits_ms == [standby_streams.REJECTED_BACKOFF_MAX_MS]

    tell(story)


def test_a_closed_link_has_no_more_events_and_messages() -> None:
    async def story(master: FakeMaster, agent: Agent) -> None:
        await agent.until_welcome(1)
        agent.link.close(LinkId(1), "enough")
        seen = len(agent.events)
        master.order(Ping())
        agent.link.send(Pong(LinkId(1)))
        agent.link.open(epoch_min=0)
        await agent.until_welcome(2)
        assert all(event.link_id == 2 for event in agent.events[seen:])
        assert not any(isinstance(e, OrderReceived) and e.order == Ping() for e in agent.events)
        assert master.of_kind("pong") == []

    tell(story)


def test_a_master_of_an_earlier_epoch_is_not_contacted() -> None:
    async def story(master: FakeMaster, agent: Agent) -> None:
        await agent.until_welcome(1)
        agent.link.close(LinkId(1), "enough")
        agent.link.open(epoch_min=2)
        asyncio.get_running_loop().call_later(0.15, setattr, master, "epoch", 2)
        await agent.until_welcome(2)
        said = [event for event in agent.events if isinstance(event, OrderReceived)]
        assert [event.epoch for event in said] == [1, 2]

    tell(story)
