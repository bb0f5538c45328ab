"""The work that outages cause, which periodic tasks do in batches."""

from msgspec import Struct, field

from trimast.model.ids import AgentId


class OutageBacklog(Struct):
    """The agents to look at. An entry is only a hint: the agent's status decides.

    Attributes:
        unrecorded: Agents whose outage may differ from the registry's, oldest change first, each
            with the listening time at which to record it.
        to_exclude: Lost agents whose tasks must stop counting in the fair shares.
        skipped: The number of agents that the current pass over the deadlines has left unmarked.
    """

    unrecorded: dict[AgentId, int] = field(default_factory=dict)
    to_exclude: dict[AgentId, None] = field(default_factory=dict)
    skipped: int = 0
