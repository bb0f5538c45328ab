"""The in-memory state of a leading master. It is not replicated; a new leader rebuilds it."""

from collections import Counter
from functools import partial

from trimast.master.leader.agents.state import AgentSessions
from trimast.master.leader.context import LeaderContext, SharedParts
from trimast.master.leader.failure_memory import FailureMemory
from trimast.master.leader.frameworks.state import Frameworks
from trimast.master.leader.holders.state import Copies
from trimast.master.leader.liveness.states import Connection
from trimast.master.leader.pools.state import Pools
from trimast.master.leader.results.state import Retention
from trimast.master.leader.results.transfers import Transfers
from trimast.master.leader.scheduler.memory.reservations import Reservations
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.master.leader.scheduler.user_limits import find_user_headroom
from trimast.master.leader.served_users import is_served
from trimast.master.registry.access.ownership import owner_of_framework
from trimast.master.registry.cluster.agent_rules import admits_framework
from trimast.master.registry.command import Command
from trimast.master.registry.frameworks.volume_access import select_offerable
from trimast.master.registry.records import Participant
from trimast.model.ids import AgentId


class LeaderState(LeaderContext):
    """All subjects of a leader. Only the dispatch and the views of the whole cluster need this.

    Attributes:
        postponed: The commands to propose again because the log was overloaded.
        failures: The commands that have raised, and are not proposed again.
        past_usage: The past usage by role and user, as far as it has been recomputed.
        days_to_count: The days that are still missing from `past_usage`.
    """

    def __init__(self, shared: SharedParts) -> None:
        super().__init__(shared)
        self.postponed: dict[Command, None] = {}
        self.failures = FailureMemory()
        self.past_usage: dict[tuple[str, str], Counter[str]] = {}
        self.days_to_count: list[int] = []
        self.transfers = Transfers()

        reservations = Reservations()
        self.retention = Retention(shared)
        self.frameworks = Frameworks(shared, reservations.by_agent)
        self.jobs = JobScheduler(shared, self.frameworks, self.transfers, reservations)
        self.sessions = AgentSessions(
            shared, self.frameworks, self.jobs, self.retention, self.failures
        )
        self.copies = Copies(shared, self.jobs, self.transfers)
        self.pools = Pools(
            shared,
            sessions=self.sessions,
            jobs=self.jobs,
            retention=self.retention,
            transfers=self.transfers,
            failures=self.failures,
        )

        self.allocator.reserved_quota = reservations.quota_against
        self.allocator.admits = self._admits_framework
        self.allocator.select_offerable = partial(select_offerable, self.registry)
        self.allocator.user_headroom = self._find_headroom_of_framework

    def _admits_framework(self, participant: Participant, agent_id: AgentId) -> bool:
        link = self.agents.link_of.get(agent_id)
        if link is not None and link.served_users is not None:
            owner = owner_of_framework(self.registry, participant.framework_id)
            if not is_served(self.registry, link.served_users, owner):
                return False
        return admits_framework(self.registry, participant, agent_id)

    def _find_headroom_of_framework(self, participant: Participant) -> dict[str, int]:
        if not self.registry.job_rules:
            return {}
        owner = owner_of_framework(self.registry, participant.framework_id)
        return find_user_headroom(self.jobs, owner, participant.role)

    def check_invariants(self) -> None:
        """Check that all that derives from the status of agents agrees with it. For tests."""
        agents = self.agents
        agents.check_invariants()
        self.brake.check_invariants()
        assert self.traffic.ping_queue.keys() == agents.links.keys()
        assert self.jobs.lost.given_up <= agents.outages.keys()
        assert self.jobs.lost.check_at_ms.keys() <= agents.outages.keys()
        assert self.jobs.lost.overdue_on.keys() <= agents.outages.keys()
        for agent_id in self.allocator.agents:
            assert agents.status(agent_id).accepts_tasks, agent_id
        for link_id, link in agents.links.items():
            is_held = link_id in self.traffic.to_invite or link_id in self.traffic.held_orders
            assert is_held == (agents.status(link.agent_id).connection is Connection.STANDBY)
