"""The brake against mass loss: it limits how fast the leader gives up on agents with tasks.

Giving up means replacing the instances of jobs, and telling frameworks that their tasks are
unreachable. If most agents are unresponsive at once, the cause is more likely the network or the
masters, and their tasks still run. In a small cluster, however, losing most machines is
an ordinary event. Source: the node eviction limits of Kubernetes.
"""

from collections.abc import Container
from enum import Enum, auto
from itertools import islice
from typing import Final

from trimast.master.leader.liveness.tracker import AgentTracker
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JOBS, AgentId
from trimast.model.jobs.info import InstanceId

MASS_LOSS_MIN: Final = 10
"""The fewest unresponsive agents that suggest a partition."""
BURST_MIN: Final = 20
BURST_PERCENT: Final = 2
RATE_MIN: Final = 2
RATE_PERMILLE: Final = 5
"""The leader gives up on 2 % of the agents at once, and then on 0.5 % each second."""
REPORTED_AFTER_MS: Final = 5_000
"""Every failover engages the brake for a moment. Operators learn of it only if it lasts longer."""
RECOVERY_MS: Final = 10_000
"""Agents that have failed together do not recover in the same instant. The last ones get this much
time after the first ones have released the brake."""
_LONG_AGO_MS: Final = -(1 << 62)


class Purpose(Enum):
    """A way to give up on an agent."""

    REPLACE_INSTANCES = auto()
    MARK_UNREACHABLE = auto()


class Brake:
    """The state of the brake, in listening times. Only its methods change it.

    Attributes:
        is_reported: Whether operators are told that the brake is engaged.
        is_holding: Whether it protects agents for longer than a moment, or stalled ones.
        recovered_by_ms: The time until which they may return after that, or None.
        grace_until_ms: The time before which no instance is replaced, because agents are still
            reconnecting after a failover or a partition.
        to_confirm: The agents whose loss a release has confirmed, until their outages say so too.
    """

    def __init__(self, registry: RegistryState, agents: AgentTracker) -> None:
        self.is_reported = False
        self.is_holding = False
        self.recovered_by_ms: int | None = None
        self.grace_until_ms = _LONG_AGO_MS
        self.to_confirm: dict[AgentId, None] = {}
        self._registry = registry
        self._agents = agents
        self._engaged_since_ms: int | None = None
        self._stalls_held_until_ms = _LONG_AGO_MS
        self._next_token_ms = _LONG_AGO_MS
        self._token_holders: set[AgentId] = set()
        self._uncounted: set[AgentId] = set()  # Their outages are no evidence of a partition.

    def resume(self, grace_until_ms: int, *, is_holding: bool) -> None:
        """Continue where the former leader has stopped."""
        self.grace_until_ms = grace_until_ms
        self.is_holding = is_holding

    @property
    def unresponsive_count(self) -> int:
        """The number of agents whose outage may be part of a partition."""
        return len(self._agents.outages) - len(self._uncounted)

    @property
    def is_engaged(self) -> bool:
        """Whether the leader must not replace the work of unresponsive agents."""
        if not self._are_most_unresponsive():
            return False
        # Giving up gains nothing while the work has nowhere else to go.
        has_no_alternative = not self._agents.working_count and not self._registry.pools
        return has_no_alternative or self.unresponsive_count >= MASS_LOSS_MIN

    def may_give_up(self, agent_id: AgentId, purpose: Purpose, listening_ms: int) -> bool:
        """Return whether the leader may give up on an overdue agent now.

        Ask only in order to do so: the first permission in an outage counts toward the rate limit.
        """
        if self.holds_stalled(agent_id, listening_ms):
            return False
        if purpose is Purpose.REPLACE_INSTANCES:
            is_held = self.holds_replacements(listening_ms)
        elif self._registry.number_holding_on(agent_id):
            is_held = self.holds_marking(agent_id)
        else:
            return True  # Marking an idle agent destroys nothing.
        return not is_held and self._take_token(agent_id, listening_ms)

    def holds_replacements(self, listening_ms: int) -> bool:
        """Return whether no instance may be replaced, whatever its agent."""
        return self.is_engaged or listening_ms < self.grace_until_ms

    def holds_marking(self, agent_id: AgentId) -> bool:
        """Return whether the agent stays merely disconnected while the brake is engaged."""
        unmarked = self._agents.unreachable_at_ms
        if agent_id not in unmarked or len(unmarked) < MASS_LOSS_MIN:
            return False
        return self.is_engaged and self._registry.number_holding_on(agent_id) > 0

    def holds_stalled(self, agent_id: AgentId, listening_ms: int) -> bool:
        """Return whether the agent has stalled, and keeps its work as the others are no better.

        This also applies to small clusters, since a stalled agent is known to have its tasks. It
        continues while the agent reconnects.
        """
        outage = self._agents.outages[agent_id]
        is_protected = outage.has_stalled and not self.is_confirmed(agent_id)
        return is_protected and listening_ms < self._stalls_held_until_ms

    def is_confirmed(self, agent_id: AgentId) -> bool:
        """Return whether an operator has confirmed the loss of an agent that has an outage."""
        return agent_id in self.to_confirm or self._agents.outages[agent_id].is_confirmed

    def tick(self, listening_ms: int) -> None:
        """Begin, extend or end the holds and their report."""
        recovered_by_ms = listening_ms + RECOVERY_MS
        is_stall_common = self._is_stall_common()
        if is_stall_common:
            self._stalls_held_until_ms = recovered_by_ms
        is_engaged = self.is_engaged
        if not is_engaged:
            self._engaged_since_ms = None
        elif self._engaged_since_ms is None:
            self._engaged_since_ms = listening_ms
        since_ms = self._engaged_since_ms
        self.is_reported = since_ms is not None and listening_ms - since_ms >= REPORTED_AFTER_MS
        # A hold that a former leader has begun continues before this leader reports it.
        is_lasting = self.is_reported or (self.is_holding and is_engaged)
        if is_lasting:
            self.grace_until_ms = max(self.grace_until_ms, recovered_by_ms)
        is_holding = is_lasting or is_stall_common
        if is_holding != self.is_holding:
            self.is_holding = is_holding
            self.recovered_by_ms = recovered_by_ms

    def release(self, listening_ms: int) -> None:
        """End all holds, after an operator has confirmed all outages."""
        self.to_confirm = dict.fromkeys(self._agents.outages)
        self._uncounted.update(self._agents.outages)
        self._engaged_since_ms = None
        self.is_reported = False
        self.is_holding = False
        self.recovered_by_ms = None
        self.grace_until_ms = listening_ms

    def take_confirmations(self, limit: int) -> list[AgentId]:
        """Remove a batch from `to_confirm`. The caller must apply `LossConfirmed` to each agent."""
        batch = list(islice(self.to_confirm, limit))
        for agent_id in batch:
            del self.to_confirm[agent_id]
        return batch

    def assess(self, agent_id: AgentId, released: Container[InstanceId] = ()) -> None:
        """Decide from an agent's tasks whether its outage counts. Until then, it does.

        Args:
            released: The attempts whose replacement the brake has allowed already.
        """
        if agent_id not in self._agents.outages:
            return
        if self.is_confirmed(agent_id) or not _has_work_at_risk(self._registry, agent_id, released):
            self._uncounted.add(agent_id)
        else:
            self._uncounted.discard(agent_id)

    def on_outage_ended(self, agent_id: AgentId) -> None:
        self._uncounted.discard(agent_id)
        self._token_holders.discard(agent_id)
        self.to_confirm.pop(agent_id, None)

    def check_invariants(self) -> None:
        """Check that nothing outlasts its outage, on which `unresponsive_count` relies."""
        assert self.to_confirm.keys() <= self._uncounted
        assert self._uncounted <= self._agents.outages.keys()
        assert self._token_holders <= self._agents.outages.keys()

    def _are_most_unresponsive(self) -> bool:
        return self.unresponsive_count > self._agents.working_count

    def _is_stall_common(self) -> bool:
        if not self._agents.stalled:
            return False
        return self._are_most_unresponsive() or not self._agents.working_count

    def _take_token(self, agent_id: AgentId, listening_ms: int) -> bool:
        if agent_id in self._token_holders or self.is_confirmed(agent_id):
            return True
        size = len(self._registry.agents)
        gap_ms = max(1, 1000 // max(RATE_MIN, size * RATE_PERMILLE // 1000))
        burst = max(BURST_MIN, size * BURST_PERCENT // 100)
        # A token bucket, kept as the time of the next token. It saves up at most `burst` tokens.
        next_ms = max(self._next_token_ms, listening_ms - (burst - 1) * gap_ms)
        if next_ms > listening_ms:
            return False
        self._next_token_ms = next_ms + gap_ms
        self._token_holders.add(agent_id)
        return True


def _has_work_at_risk(
    registry: RegistryState, agent_id: AgentId, released: Container[InstanceId]
) -> bool:
    """Return whether an agent's silence is unexplained, and threatens work that could be given up.

    Any other agent may never return, and would keep the brake engaged forever.
    """
    agent = registry.agents.get(agent_id)
    if agent is None or not agent.rules.may_be_partitioned:
        return False
    for task in registry.tasks_of_agent(agent_id):
        if not registry.is_awaited(task):
            continue
        if task.framework_id != JOBS:
            if agent.is_reachable:
                return True
        elif task.instance_id in released:
            continue
        elif registry.jobs.records[task.instance_id.job].info.policy.lost_after_ms is not None:
            return True
    return False
