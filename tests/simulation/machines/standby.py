"""Failovers as in a large cluster: every new leader finds the agents in standby."""

from functools import partial
from typing import Final

from tests.simulation.cluster.agent_actor import AgentActor
from tests.simulation.cluster.masters import ActiveLeader
from tests.simulation.cluster.story import Connection, Story
from trimast.link.agent_messages import hello_from_proto, hello_to_proto
from trimast.master.leader import effects as fx
from trimast.master.leader.events import AgentDisconnected, AgentsStandingBy
from trimast.model.agent_link import AgentRejected, Hello, LinkId
from trimast.net.tcp_keepalive import UNACKNOWLEDGED_MAX_MS

REVIEW_MS: Final = 100


class StandbyStory(Story):
    """A story whose agents wait for the invitation of a new leader.

    Attributes:
        keepalive_ms: How long the followers keep the stream of a machine that has vanished.
    """

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.keepalive_ms: int = UNACKNOWLEDGED_MAX_MS
        self._waiting: set[int] = set()
        self._vanished: list[tuple[Hello, int]] = []

    def perform(self, leader: ActiveLeader, effect: fx.LeaderEffect) -> None:
        if isinstance(effect, fx.InviteAgent):
            self._invite(effect.link_id)
        elif isinstance(effect, fx.SendOrder) and effect.link_id in self._waiting:
            assert isinstance(effect.order, AgentRejected), f"seed {self.seed}: an early order"
            self._invite(effect.link_id)
        else:
            super().perform(leader, effect)

    def _vanish(self, agent: AgentActor) -> None:
        """Silence the connections of an agent without closing them."""
        self._vanished.append((agent.describe(), self.world.now_ms + self.keepalive_ms))
        for connection in self._connections_of(agent):
            connection.up.is_cut = True
            connection.down.is_cut = True
            del self.connections[connection.number]

    def _present_agents(self, leader: ActiveLeader) -> None:
        hellos: list[Hello] = []
        for hello, closed_ms in self._vanished:
            if closed_ms > self.world.now_ms:
                self._numbers += 1
                hellos.append(_as_received(hello, self._numbers))
                close = partial(self.masters.feed, leader, AgentDisconnected(LinkId(self._numbers)))
                self.world.after(closed_ms - self.world.now_ms, close)
        for agent in self.agents:
            hello = agent.describe()
            if agent.is_up and hello.agent_id is not None and agent not in self.partitioned:
                number, connection = self._connect(leader, agent)
                connection.down.deliver = partial(self._on_invitation, connection, agent)
                hellos.append(_as_received(hello, number))
                self.world.after(REVIEW_MS, partial(self._review, number, agent, hello))
        self._waiting.update(hello.link_id for hello in hellos)
        self.world.random.shuffle(hellos)
        self.masters.feed(leader, AgentsStandingBy(tuple(hellos)))

    def _review(self, number: int, agent: AgentActor, described: Hello) -> None:
        if number not in self._waiting or number not in self.connections:
            return
        if agent.has_reports or agent.describe() != described:
            self._invite(number)
        else:
            self.world.after(REVIEW_MS, partial(self._review, number, agent, described))

    def _invite(self, number: int) -> None:
        if number in self._waiting and number in self.connections:
            self._waiting.remove(number)
            self.connections[number].down.send(b"")

    def _on_invitation(self, connection: Connection, agent: AgentActor, _data: bytes) -> None:
        links = [link for link in self._connections_of(agent) if link.actor_number]
        epoch_min = max([agent.epoch_seen, *(link.leader.epoch + 1 for link in links)])
        if connection.leader.epoch < epoch_min:
            self._cut(connection)
            return
        for link in links:
            self._cut(link)
        if agent.link_id is not None:
            agent.unlinked(agent.link_id)
        self._open_link(connection, agent)

    def _dial_agent(self, agent: AgentActor, epoch_min: int) -> None:
        connect = partial(self._connect_unless_waiting, agent, agent.crashes)
        self.world.after(self.world.random.randint(1, 100), connect)

    def _connect_unless_waiting(self, agent: AgentActor, life: int) -> None:
        if life != agent.crashes or agent.link_id is not None:
            return
        leader = self._leader_for(agent.epoch_seen)
        is_waiting = any(not stream.actor_number for stream in self._connections_of(agent))
        if leader is None or is_waiting or agent in self.partitioned:
            self._dial_agent(agent, agent.epoch_seen)
            return
        _, connection = self._connect(leader, agent)
        self._open_link(connection, agent)

    def _connections_of(self, agent: AgentActor) -> list[Connection]:
        return [stream for stream in self.connections.values() if stream.actor is agent]


def _as_received(hello: Hello, number: int) -> Hello:
    return hello_from_proto(hello_to_proto(hello), LinkId(number), "")
