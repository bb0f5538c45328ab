"""Views of the results that lack a copy, and of those that fill the disks of agents."""

from collections import Counter
from itertools import islice
from typing import Final

from trimast.master.leader.liveness.states import Condition
from trimast.master.leader.state import LeaderState
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.state import RegistryState
from trimast.model.disk_use import find_hoarder
from trimast.model.ids import JobName
from trimast.model.jobs.under_replication import Cause, UnderReplication
from trimast.model.status import UnderReplicatedResults

JOBS_NAMED_MAX: Final = 5


def find_under_replication(state: LeaderState, job: JobRecord) -> UnderReplication | None:
    """Return which results of a job are on fewer than two agents, and why."""
    registry = state.registry
    name = job.info.name
    shortfall = state.transfers.find_under_replication(name)
    # The leader stops tracking a job once all its holders are removed.
    is_wanted = shortfall is not None or (job.has_results and not job.is_fetched)
    if is_wanted and (removed := _count_removed(registry, name)):
        return UnderReplication(Cause.UNREACHABLE, removed, is_lost=True)
    is_running = job.ended_at_ms is None and not registry.jobs.is_copying(job)
    if shortfall is not None and shortfall.cause is Cause.COPYING and is_running:
        return None  # A running job always has a few results whose batch is not due yet.
    return shortfall


def _count_removed(registry: RegistryState, name: JobName) -> int:
    """Return how many results of a job were only on agents that have been removed."""
    groups = registry.jobs.attempts.unstored.get(name, {}).items()
    return sum(
        count
        for holders, count in groups
        if all(agent is None or agent.is_removed for agent in map(registry.agents.get, holders))
    )


def count_given_up(state: LeaderState) -> Counter[JobName]:
    """Return how many of the unreachable results of each job are lost with removed agents."""
    names = state.transfers.scarce.get(Cause.UNREACHABLE, ())
    return +Counter({name: _count_removed(state.registry, name) for name in names})


def summarize_under_replication(
    state: LeaderState, given_up: Counter[JobName]
) -> list[UnderReplicatedResults]:
    """Return the jobs whose results lack a copy, apart from `given_up`. Their names are keys."""
    scarce = dict(state.transfers.scarce)
    unreachable = scarce.get(Cause.UNREACHABLE, {}).items()
    scarce[Cause.UNREACHABLE] = {
        name: shortfall for name, shortfall in unreachable if shortfall.count > given_up[name]
    }
    return [
        UnderReplicatedResults(
            cause, len(scarce[cause]), tuple(islice(scarce[cause], JOBS_NAMED_MAX))
        )
        for cause in Cause
        if scarce.get(cause)
    ]


def count_filled_disks(state: LeaderState) -> Counter[str]:
    """Return how many agents refuse work for lack of space, by the user with the most results."""
    counts = Counter[str]()
    for agent_id, link in state.agents.link_of.items():
        disk = link.machine.disk
        if disk is None:
            continue
        users = disk.users
        if Condition.SHORT_OF_SPACE not in state.agents.status(agent_id).conditions:
            users = tuple(use for use in users if use.is_over_share)
        if hoarder := find_hoarder(users):
            counts[hoarder.user] += 1
    return counts
