"""Cluster-wide totals of resources, and of agents, tasks and jobs by state."""

from collections import Counter
from collections.abc import Iterable

from msgspec import Struct

from trimast.master.leader.state import LeaderState
from trimast.master.registry.records import AgentState
from trimast.master.registry.state import RegistryState
from trimast.master.views.cluster.agent_health import listed_state
from trimast.model.resources import Resources, total_scalars


class ClusterCounts(Struct, frozen=True):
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
    jobs = registry.jobs.count_unfinished()
    return ClusterCounts(
        agents=_counted(listed_state(agent, leader) for agent in registry.agents.values()),
        frameworks=_counted(f.state.value for f in registry.frameworks.values()),
        tasks={state.value: count for state, count in registry.tasks_by_state().items()},
        jobs={state.value: count for state, count in jobs.items() if count},
        total=total_resources(registry),
        used=used_resources(registry),
        offered=None if leader is None else offered_resources(leader),
    )


def total_resources(registry: RegistryState) -> dict[str, int]:
    """Return the resources of active agents. Most agents are alike, so each size is added once."""
    active = AgentState.ACTIVE
    sizes = Counter(a.info.resources.scalars for a in registry.agents.values() if a.state is active)
    return _scalars(Resources(scalars).times(count) for scalars, count in sizes.items())


def used_resources(registry: RegistryState) -> dict[str, int]:
    """Return the resources that tasks use on active agents."""
    absent = (
        registry.used[agent_id].amounts for agent_id in registry.absent_among(registry.used.keys())
    )
    return dict((registry.total_used() - total_scalars(absent)).scalars)


def offered_resources(leader: LeaderState) -> dict[str, int]:
    return _scalars(opened.offer.resources for opened in leader.ledger.open_offers.values())


def _counted(states: Iterable[str]) -> dict[str, int]:
    return dict(Counter(states))


def _scalars(amounts: Iterable[Resources]) -> dict[str, int]:
    return dict(total_scalars(amount.amounts for amount in amounts).scalars)
