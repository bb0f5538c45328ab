"""The service for agents, with a leader that only records events."""

from collections.abc import AsyncIterator, Callable
from types import SimpleNamespace
from typing import Any

from prometheus_client import CollectorRegistry

from tests.harness.leader.led_cluster import AGENT, AGENT_INFO, LINK, SETTINGS
from tests.harness.master.fake_context import FakeContext
from trimast.link.agent_messages import hello_to_proto
from trimast.link.orders import LINK_VERSION
from trimast.master.leader.events import LeaderEvent
from trimast.master.registry.state import RegistryState
from trimast.master.server.admission import Admission
from trimast.master.server.agent_service import AgentService
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.streams import IdleStreams, Streams
from trimast.master.server.unsent_orders import UnsentOrders
from trimast.model.agent_link import Hello, Order
from trimast.protos.trimast.v1 import agent_link_pb2
from trimast.protos.trimast.v1.cluster_pb2 import GetLeaderReply

HELLO = agent_link_pb2.AgentMessage(hello=hello_to_proto(Hello(LINK, AGENT, AGENT_INFO, b"", 0)))


class Master:
    """The service with one agent, and a leader that only records events."""

    def __init__(self) -> None:
        self.events: list[LeaderEvent] = []
        self.links = Streams[Order]()
        state = SimpleNamespace(epoch=3, settings=SETTINGS)
        leader: Any = SimpleNamespace(state=state, submit=self.events.append)
        directory: Any = SimpleNamespace(own_id="m1")
        leadership: Any = SimpleNamespace(leader=leader, submit=leader.submit)
        leader_check = LeaderCheck(leadership, directory, leader)
        self.unsent = UnsentOrders(CollectorRegistry())
        self.service = AgentService(
            leader_check,
            self.links,
            IdleStreams("hello"),
            Admission(lambda: True, self.events.append, CollectorRegistry()),
            GetLeaderReply,
            RegistryState(),
            lambda order: order,
            key_digest=b"",
            unsent=self.unsent,
        )

    async def talk(
        self, *said: agent_link_pb2.AgentMessage, then: Callable[[], None] = lambda: None
    ) -> list[agent_link_pb2.MasterMessage]:
        """Send messages as an agent, and return what the agent receives."""

        async def requests() -> AsyncIterator[agent_link_pb2.AgentMessage]:
            for message in said:
                yield message
            then()

        context: Any = FakeContext[agent_link_pb2.MasterMessage]()
        invitation, *rest = [each async for each in self.service.Connect(requests(), context)]
        assert (invitation.epoch, invitation.greeting.is_invitation) == (3, True)
        assert invitation.greeting.link_version == LINK_VERSION
        return rest
