"""Remembers where the search for victims of preemption continues."""

from msgspec import Struct, field

from trimast.model.ids import AgentId, JobName


class PreemptionSearch(Struct):
    """A search for victims, which takes many event loop iterations.

    Invariants:
        - It holds no resources. The room that a preemption makes is in `Reservations`.

    Attributes:
        claimants: The jobs that the search has yet to examine. They may have left the queue.
        unfinished: The jobs that may need more room than one preemption makes. Their starts do
            not reset their waiting time, so that the next preemption follows at once.
    """

    claimants: dict[JobName, None] = field(default_factory=dict)
    unfinished: set[JobName] = field(default_factory=set)
    _cursor: int = 0

    def rotate(self, agent_ids: list[AgentId]) -> list[AgentId]:
        """Return the agents, beginning where the last search was cut short."""
        first = self._cursor % max(1, len(agent_ids))
        return agent_ids[first:] + agent_ids[:first]

    def cut_short(self, examined_agents: int) -> None:
        """Let the next search begin with the agents that this one has not reached."""
        self._cursor += examined_agents
