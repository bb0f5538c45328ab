"""Remembers the agents that have built an environment, so that placement can prefer them."""

from collections.abc import Container
from typing import Final

from msgspec import Struct, field

from trimast.model.ids import AgentId

ENVIRONMENTS_MAX: Final = 1_024
AGENTS_MAX: Final = 256


class WarmAgents(Struct):
    """The agents on which each environment has recently run, by its owner and digest.

    This is only a hint: an agent may have evicted the environment, and a new leader knows none.
    Both levels begin with the least recently used entry.
    """

    by_environment: dict[tuple[str, str], dict[AgentId, None]] = field(default_factory=dict)

    def of(self, owner: str, digest: str) -> Container[AgentId]:
        return self.by_environment.get((owner, digest), ())

    def record(self, owner: str, digest: str, agent_id: AgentId) -> None:
        agents = self.by_environment.pop((owner, digest), {})
        self.by_environment[owner, digest] = agents
        agents.pop(agent_id, None)
        agents[agent_id] = None
        if len(agents) > AGENTS_MAX:
            del agents[next(iter(agents))]
        if len(self.by_environment) > ENVIRONMENTS_MAX:
            del self.by_environment[next(iter(self.by_environment))]
