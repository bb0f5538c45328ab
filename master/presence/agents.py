"""Tracks connected agents, and when disconnected ones become unreachable."""

from dataclasses import dataclass, field
from enum import Enum

from trimast.model.agent import AgentInfo, BrokenGpu
from trimast.model.agent_link import LinkId
from trimast.model.ids import AgentId


class LinkStage(Enum):
    ADMITTING = "admitting"
    """Waiting for the registry to admit the agent."""
    AWAITING_INVENTORY = "taking_stock"
    """Waiting for the list of tasks that the agent has."""
    ACTIVE = "active"
    """Ready for tasks."""


@dataclass(slots=True)
class AgentLink:
    """The leader's state for one agent connection.

    Attributes:
        last_message_ms: When the last message of any kind arrived.
        pinged_ms, ping_after_ms: The time of the last ping, and the announced interval until the
            next one. An agent that misses a ping asks the masters who the leader is.
        was_unreachable: Whether frameworks were told that its tasks are unreachable, in which case
            they must also be told that the tasks are back.
        is_short_of_space: Whether its disk is nearly full, so that it accepts no new tasks.
        ip_address: The address that it connected from, or "" if unknown.
        is_new: Whether it has just been assigned its id.
        can_bridge: Whether tasks without an image can have their own IP address there.
        broken_gpus: The broken GPUs that it last reported.
    """

    link_id: LinkId
    agent_id: AgentId
    info: AgentInfo
    digest: bytes
    stage: LinkStage
    last_message_ms: int
    pinged_ms: int
    ping_after_ms: int = 0
    was_unreachable: bool = False
    is_short_of_space: bool = False
    ip_address: str = ""
    is_new: bool = False
    can_bridge: bool = False
    broken_gpus: tuple[BrokenGpu, ...] = ()


@dataclass(slots=True)
class AgentPresence:
    """The connections and disconnection deadlines of all agents.

    Attributes:
        links: All connected agents, least recently pinged first.
        lost_at_ms: The deadline after which each disconnected agent becomes unreachable.
        uncounted: Unreachable agents whose tasks still count in the fair shares.
        marking: Agents with a pending `MarkAgentUnreachable` proposal.
    """

    links: dict[LinkId, AgentLink] = field(default_factory=dict)
    link_of: dict[AgentId, AgentLink] = field(default_factory=dict)
    lost_at_ms: dict[AgentId, int] = field(default_factory=dict)
    uncounted: dict[AgentId, None] = field(default_factory=dict)
    marking: set[AgentId] = field(default_factory=set)

    def connect(self, link: AgentLink) -> AgentLink | None:
        """Make this the agent's link, and return the link that it replaces."""
        former = self.link_of.get(link.agent_id)
        if former is not None:
            del self.links[former.link_id]
        self.links[link.link_id] = link
        self.link_of[link.agent_id] = link
        self.lost_at_ms.pop(link.agent_id, None)
        return former

    def disconnect(self, link_id: LinkId, lost_at_ms: int) -> AgentLink | None:
        """Remove a link and return it, or return None if another link has replaced it."""
        link = self.links.pop(link_id, None)
        if link is None:
            return None
        del self.link_of[link.agent_id]
        self.lost_at_ms[link.agent_id] = lost_at_ms
        return link

    def move_to_end(self, link: AgentLink) -> None:
        """Move a link to the end of `links`, which is ordered by the time of the last ping."""
        del self.links[link.link_id]
        self.links[link.link_id] = link

    def lost_by(self, now_ms: int) -> list[AgentId]:
        """Return the agents that did not reconnect in time."""
        return [agent_id for agent_id, due_ms in self.lost_at_ms.items() if due_ms <= now_ms]

    def short_of_space(self) -> frozenset[AgentId]:
        """Return the agents that accept no new tasks because their disk is nearly full."""
        return frozenset(a for a, link in self.link_of.items() if link.is_short_of_space)

    def active_link(self, agent_id: AgentId) -> AgentLink | None:
        link = self.link_of.get(agent_id)
        return link if link is not None and link.stage is LinkStage.ACTIVE else None
