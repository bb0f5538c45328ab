"""The instances that are due to be stopped, and the unresponsive agents that may cause more."""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field

from trimast.master.leader.jobs.memory.batches import take_batch
from trimast.model.ids import AgentId, JobName


@dataclass(slots=True)
class StopBacklog:
    """The instances to stop in batches, because their job was cancelled, restarted or shrunk.

    Invariants:
        - An entry is only a hint. The instance is judged again when its batch is due.

    Attributes:
        numbers: The instances that have yet to be examined, by job.
        covered: The jobs whose instances all are, or were, in `numbers`. Without it, each report
            about a cancelled job would list all of its instances again.
    """

    numbers: dict[JobName, deque[int]] = field(default_factory=dict)
    covered: set[JobName] = field(default_factory=set)

    def add(self, name: JobName, numbers: Iterable[int]) -> None:
        self.numbers[name] = deque(numbers)
        self.covered.add(name)


@dataclass(slots=True)
class LostAgents:
    """The unresponsive agents. All times are listening times: see `LeaderState.listening_ms`.

    Invariants:
        - Every agent in `given_up`, `unsuspected` or `check_at_ms` is in `since_ms`. The brake
          relies on this when it subtracts their sizes.

    Attributes:
        since_ms: The time from which each agent counts as unresponsive.
        check_at_ms: When to check each agent again for instances to replace.
        given_up: The agents that have no wanted tasks left.
        unsuspected: The unresponsive agents that do not count toward the brake.
        batch: The agents to examine for these two sets in this tick. Some may have returned.
    """

    since_ms: dict[AgentId, int] = field(default_factory=dict)
    check_at_ms: dict[AgentId, int] = field(default_factory=dict)
    given_up: set[AgentId] = field(default_factory=set)
    unsuspected: set[AgentId] = field(default_factory=set)
    batch: deque[AgentId] = field(default_factory=deque)
    _unexamined: dict[AgentId, None] = field(default_factory=dict)

    def is_check_due(self, agent_id: AgentId, listening_ms: int) -> bool:
        return agent_id not in self.given_up and self.check_at_ms.get(agent_id, 0) <= listening_ms

    def begin_batch(self, limit: int) -> None:
        """Put the next agents into `batch`, and start over when all have had their turn."""
        if not self._unexamined:
            self._unexamined = dict.fromkeys(self.since_ms)
        self.batch.extend(take_batch(self._unexamined, limit))

    def forget(self, agent_id: AgentId) -> None:
        """Stop tracking an agent that responds again or was removed."""
        self.since_ms.pop(agent_id, None)
        self.reexamine(agent_id)

    def reexamine(self, agent_id: AgentId) -> None:
        """Forget what was concluded from an agent's tasks. A start may commit after its loss."""
        self.check_at_ms.pop(agent_id, None)
        self.given_up.discard(agent_id)
        self.unsuspected.discard(agent_id)
