"""The results and checkpoints that would be lost with an agent. A drain waits for them.

What remains follows from the recorded holders. The leader's memory can make a drain wait longer,
and can explain why, but never completes it: a successor would not know the same.
"""

from collections.abc import Iterator
from collections.abc import Set as AbstractSet
from typing import NamedTuple

from trimast.master.leader.results.transfers import FailureKey
from trimast.master.leader.state import LeaderState
from trimast.master.registry.checkpoints.copies import has_expired
from trimast.master.registry.jobs.checkpoint_table import Group, Holders
from trimast.master.registry.results.holders import is_dependable
from trimast.master.registry.results.needs import needs_results
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.under_replication import (
    Cause,
    UnderReplication,
    describe_cause,
    find_most_serious,
)


class SoleCopies(NamedTuple):
    """The size of each group of unfetched results, and of checkpoints, that depends on agents.

    An instance counts once, although it may keep older checkpoints. So a size can be 0.
    """

    results: dict[Group, int]
    checkpoints: dict[Group, int]


def find_sole_copies(
    registry: RegistryState, leader: LeaderState | None, leaving: AbstractSet[AgentId]
) -> SoleCopies:
    """Return what could not be read without these agents."""

    def is_at_risk(holders: Holders) -> bool:
        if leaving.isdisjoint(holders):
            return False
        others = (holder for holder in holders if holder not in leaving)
        return not any(_is_dependable(registry, leader, holder) for holder in others)

    copies = SoleCopies({}, {})
    for name, groups in registry.jobs.attempts.unstored.items():
        for holders, count in groups.items():
            if is_at_risk(holders) and _has_needed_results(registry, name):
                copies.results[Group(name, holders)] = count
    checkpoints = registry.jobs.checkpoints
    counted: set[tuple[JobName, int]] = set()
    for agent_id in leaving:
        for group in checkpoints.groups_on.get(agent_id, ()):
            if is_at_risk(group.holders) and not has_expired(registry, group.job):
                instances = {(group.job, number) for number, _ in checkpoints.members_of(group)}
                copies.checkpoints.setdefault(group, len(instances - counted))
                counted |= instances
    return copies


def _is_dependable(registry: RegistryState, leader: LeaderState | None, agent_id: AgentId) -> bool:
    """Return whether a holder is dependable by the registry, and by what the leader knows."""
    if not is_dependable(registry, agent_id):
        return False
    return leader is None or agent_id not in leader.agents.outages


def _has_needed_results(registry: RegistryState, name: JobName) -> bool:
    job = registry.jobs.find(name)
    return job is not None and needs_results(registry, job)


def find_evacuating(leader: LeaderState) -> frozenset[AgentId]:
    """Return the drained agents that still have the only copy of a result or a checkpoint."""
    registry = leader.registry
    drained = {agent.agent_id for agent in registry.agents.values() if agent.drain is not None}
    if not drained:
        return frozenset()
    copies = find_sole_copies(registry, leader, drained)
    groups = (*copies.results, *copies.checkpoints)
    return frozenset(holder for group in groups for holder in group.holders if holder in drained)


def explain_delay(leader: LeaderState, agent_id: AgentId, copies: SoleCopies) -> str:
    """Return the most serious reason why these have no other holder yet, or "" if none remain."""
    if not (copies.results or copies.checkpoints):
        return ""
    if agent_id not in leader.agents.link_of:
        return f"{agent_id} is not connected, so nothing can be copied from it"
    return describe_cause(find_most_serious(_list_under_replication(leader, copies)))


def _list_under_replication(leader: LeaderState, copies: SoleCopies) -> Iterator[UnderReplication]:
    for group, count in copies.results.items():
        yield leader.transfers.find_under_replication(group.job) or UnderReplication(
            Cause.COPYING, count
        )
    for group, count in copies.checkpoints.items():
        if not leader.transfers.has_target(group):
            yield UnderReplication(Cause.NO_TARGET, count)
        elif _has_failed(leader, group):
            yield UnderReplication(Cause.COPY_FAILED, count)
        else:
            yield UnderReplication(Cause.COPYING, count)


def _has_failed(leader: LeaderState, group: Group) -> bool:
    """Return whether the copy of a group of checkpoints has failed lately."""
    sources = filter(None, map(leader.agents.link_of.get, group.holders))
    keys = (FailureKey(source.link_id, group.job, is_checkpoint=True) for source in sources)
    return any(map(leader.transfers.list_failures, keys))
