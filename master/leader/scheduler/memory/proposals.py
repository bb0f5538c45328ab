"""The scheduler's commands that the log has not decided yet.

The registry does not show them, so the scheduler must add them to what it reads there. Each `begin`
is followed by one `end`, whether the command is applied or refused.
"""

from collections import Counter

from msgspec import Struct, field

from trimast.master.registry.collections import add_to, drop_key
from trimast.master.registry.job_commands.starts import StartInstances
from trimast.master.registry.jobs.bit_sets import bits_of
from trimast.model.gpu_shares import share_in
from trimast.model.ids import AgentId, JobName
from trimast.model.resources import Resources


class PendingStarts(Struct):
    """The instances in proposed `StartInstances` commands.

    Invariants:
        - An instance is in at most one command.
        - `numbers` and `on_agents` count the same instances, and omit jobs without any.

    Attributes:
        numbers: The numbers of these instances, by job.
        followers: A bit set of the followers of these instances, by job.
        on_agents: The number of each job's proposed instances on each agent.
        by_agent: The jobs that have proposed instances on each agent.
        gpu_loads: The `SlotLoads` that these instances add on each agent. It is in the ledger.
    """

    numbers: dict[JobName, set[int]] = field(default_factory=dict)
    followers: dict[JobName, int] = field(default_factory=dict)
    on_agents: dict[JobName, Counter[AgentId]] = field(default_factory=dict)
    by_agent: dict[AgentId, dict[JobName, None]] = field(default_factory=dict)
    gpu_loads: dict[AgentId, Counter[int]] = field(default_factory=dict)
    _per_instance: dict[StartInstances, Resources] = field(default_factory=dict)
    """The resources that were promised. The job may change before the command is decided."""

    def count(self, name: JobName) -> int:
        return len(self.numbers.get(name, ()))

    def has_larger_than(self, instances: int) -> bool:
        """Return whether any command starts more than this number of instances."""
        return any(len(start.numbers) > instances for start in self._per_instance)

    def begin(self, start: StartInstances, per_instance: Resources) -> Counter[AgentId]:
        """Record a proposed start, and return the number of its instances on each agent."""
        counts = _count_by_agent(start)
        self.on_agents.setdefault(start.job, Counter()).update(counts)
        self.numbers.setdefault(start.job, set()).update(start.numbers)
        self._toggle_followers(start)
        self._per_instance[start] = per_instance
        self._add_loads(start, share_in(per_instance))
        for agent_id in counts:
            self.by_agent.setdefault(agent_id, {})[start.job] = None
        return counts

    def end(self, start: StartInstances) -> Resources:
        """Forget a decided start, and return the resources of one of its instances."""
        numbers = self.numbers[start.job]
        numbers.difference_update(start.numbers)
        self.on_agents[start.job] -= _count_by_agent(start)
        for assignment in start.starts:
            if assignment.agent_id not in self.on_agents[start.job]:
                drop_key(self.by_agent, assignment.agent_id, start.job)
        if not numbers:
            del self.numbers[start.job]
            del self.on_agents[start.job]
        self._toggle_followers(start)
        per_instance = self._per_instance.pop(start)
        self._add_loads(start, -share_in(per_instance))
        return per_instance

    def _toggle_followers(self, start: StartInstances) -> None:
        ranges = (followers for assignment in start.starts for followers in assignment.followers)
        bits = bits_of([number for followers in ranges for number in followers])
        if followers := self.followers.pop(start.job, 0) ^ bits:
            self.followers[start.job] = followers

    def _add_loads(self, start: StartInstances, milli: int) -> None:
        for assignment in start.starts:
            for slot in assignment.gpu_slots:
                add_to(self.gpu_loads, assignment.agent_id, slot, milli)


def _count_by_agent(start: StartInstances) -> Counter[AgentId]:
    return Counter({assignment.agent_id: len(assignment.numbers) for assignment in start.starts})


class PendingReports(Struct):
    """The status reports to acknowledge once their `UpdateInstanceStatuses` is committed."""

    _report_ids: dict[int, tuple[bytes, ...]] = field(default_factory=dict)
    _last_correlation_id: int = 0

    def begin(self, report_ids: tuple[bytes, ...]) -> int:
        """Remember the reports of a proposal, and return its correlation id."""
        self._last_correlation_id += 1
        self._report_ids[self._last_correlation_id] = report_ids
        return self._last_correlation_id

    def end(self, correlation_id: int) -> tuple[bytes, ...]:
        """Forget a decided proposal, and return its reports, or () if it is unknown."""
        return self._report_ids.pop(correlation_id, ())
