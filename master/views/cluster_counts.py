"""Cluster-wide totals of resources, and of agents, tasks and jobs by state."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass

from master.leader.state import LeaderState
from master.registry.records import AgentRecord, AgentState
from master.registry.state import RegistryState
from trimast.model.resources import Resources


@dataclass(frozen=True, slots=True)
class ClusterCounts:
    """The totals of a cluster.

    Attributes:
        tasks: The tasks that are running, or terminated but not yet acknowledged.
        jobs: The jobs that have not finished.
        total, used, offered: The resources of active agents, in thousandths by name.
            `offered` is None on followers, because only the leader knows its offers.
    """

    agents: dict[str, int]
    frameworks: dict[str, int]
    tasks: dict[str, int]
    jobs: dict[str, int]
    total: dict[str, int]
    used: dict[str, int]
    offered: dict[str, int] | None


def cluster_counts(registry: RegistryState, leader: LeaderState | None) -> ClusterCounts:
    jobs = registry.jobs
    open_jobs = (job for name, job in jobs.records.items() if name not in jobs.finished)
    agents = registry.agents.values()
    active = [agent for agent in agents if agent.state is AgentState.ACTIVE]
    return ClusterCounts(
        agents=_counted(map(agent_state, agents)),
        frameworks=_counted(f.state.value for f in registry.frameworks.values()),
        tasks={state.value: count for state, count in registry.tasks_by_state().items()},
        jobs=_counted(jobs.state_of(job).value for job in open_jobs),
        total=_scalars(agent.info.resources for agent in active),
        used=_scalars(registry.used_on(agent.agent_id) for agent in active),
        offered=None if leader is None else _scalars(_offered(leader)),
    )


def agent_state(agent: AgentRecord) -> str:
    """Return the agent's state, or "draining" for an active agent that is being drained."""
    is_draining = agent.drain is not None and agent.state is AgentState.ACTIVE
    return "draining" if is_draining else agent.state.value


def _offered(leader: LeaderState) -> Iterable[Resources]:
    return (opened.offer.resources for opened in leader.ledger.open_offers.values())


def _counted(states: Iterable[str]) -> dict[str, int]:
    return dict(Counter(states))


def _scalars(amounts: Iterable[Resources]) -> dict[str, int]:
    sums: Counter[str] = Counter()
    for amount in amounts:
        for name, milli in amount.amounts.scalars:
            sums[name] += milli
    return dict(sums)
