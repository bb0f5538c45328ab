"""Streams of agents survive messages that one side cannot send or the other cannot read."""

import asyncio
from collections.abc import AsyncIterator, Callable
from types import SimpleNamespace
from typing import Any, cast

import pytest
from msgspec.structs import replace

from master.edge.agent_service import AgentService
from master.edge.leader_check import LeaderCheck
from master.edge.silent_streams import IdleStreams
from master.edge.streams import Streams
from master.leader.events import LeaderEvent
from protos.trimast.v1 import agent_link_pb2
from tests.master.edge.fake_context import Aborted, FakeContext
from tests.master.led_cluster import AGENT, AGENT_INFO, FRAMEWORK, SETTINGS, TASK, a_task
from trimast.edge.grpc_server import MESSAGE_BYTES_MAX
from trimast.edge.wire.agent_codec import agent_info_to_proto
from trimast.model.agent_link import LinkId, Order, Ping, Pong, RunTask, StatusReports
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

HELLO = agent_link_pb2.AgentMessage(
    hello=agent_link_pb2.Hello(agent_id=AGENT, info=agent_info_to_proto(AGENT_INFO))
)
PONG = agent_link_pb2.AgentMessage(pong=agent_link_pb2.Pong())


class Master:
    """The service with one agent, and a leader that only records events."""

    def __init__(self) -> None:
        self.events: list[LeaderEvent] = []
        self.links = Streams[Order]()
        state = SimpleNamespace(epoch=3, settings=SETTINGS)
        leader: Any = SimpleNamespace(state=state, submit=self.events.append)
        directory: Any = SimpleNamespace(own_id="m1")
        leader_check = LeaderCheck(cast(Any, SimpleNamespace(leader=leader)), directory, leader)
        self.service = AgentService(leader_check, self.links, IdleStreams("hello"))

    async def talk(
        self, *said: agent_link_pb2.AgentMessage, then: Callable[[], None] = lambda: None
    ) -> list[agent_link_pb2.MasterMessage]:
        """Returns what the agent receives."""

        async def requests() -> AsyncIterator[agent_link_pb2.AgentMessage]:
            for message in said:
                yield message
            then()

        context: Any = FakeContext[agent_link_pb2.MasterMessage]()
        return [message async for message in self.service.Connect(requests(), context)]


def test_a_task_that_cannot_be_sent_ends_and_the_stream_goes_on() -> None:
    master = Master()
    large = replace(a_task(), data=bytes(MESSAGE_BYTES_MAX))

    def order() -> None:
        link_id = LinkId(1)
        master.links.put(link_id, RunTask(FRAMEWORK, large, 5, "u"))
        master.links.put(link_id, Ping(2_000))

    [ping] = asyncio.run(master.talk(HELLO, then=order))
    assert ping.HasField("ping")
    [refused] = [
        e for event in master.events if isinstance(event, StatusReports) for e in event.reports
    ]
    assert (refused.task_id, refused.agent_id, refused.fence) == (TASK, AGENT, 5)
    assert (refused.state, refused.reason) == (TaskState.ERROR, StatusReason.TASK_INVALID)
    assert "it cannot be sent to its agent: it has " in refused.message


def test_a_message_of_a_later_version_is_skipped() -> None:
    master = Master()
    asyncio.run(master.talk(HELLO, agent_link_pb2.AgentMessage(), PONG))
    assert Pong(LinkId(1)) in master.events


def test_an_agent_must_begin_with_its_hello() -> None:
    for first in (PONG, agent_link_pb2.AgentMessage()):
        with pytest.raises(Aborted):
            asyncio.run(Master().talk(first))
