"""Chooses the offers that must be rescinded so that planned instances can start."""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from copy import copy

from trimast.master.leader.scheduler.feasibility import Snapshot, assess_limits
from trimast.master.registry.records import Participant
from trimast.model.framework import Offer, ancestor_roles, is_within_role
from trimast.model.ids import AgentId


def find_needed_offers(
    snapshot: Snapshot, offers: Sequence[Offer], agents: Mapping[AgentId, int]
) -> list[Offer]:
    """Return the offers on the chosen agents, and enough others to free the quota.

    Args:
        snapshot: It must assume that all of `offers` are rescinded.
        agents: The number of instances that were placed on each agent under this assumption.
    """
    count = sum(agents.values())
    role = snapshot.job.policy.role
    for_room = [offer for offer in offers if offer.agent_id in agents]
    elsewhere = [offer for offer in offers if offer.agent_id not in agents]
    # An offer to a close role counts against every limit of the job that a distant one does.
    elsewhere.sort(key=lambda offer: _count_shared_levels(role, offer.role), reverse=True)

    def frees_enough(rescinded: int) -> bool:
        trial = copy(snapshot)
        trial.released = dict(snapshot.released)
        for offer in elsewhere[rescinded:]:
            trial.released[Participant(offer.framework_id, offer.role)] -= offer.resources.amounts
        return assess_limits(trial, count).instances == count

    if not elsewhere or frees_enough(0):
        return for_room
    needed = bisect_left(range(len(elsewhere)), True, key=frees_enough)
    return for_room + elsewhere[:needed]


def _count_shared_levels(role: str, other: str) -> int:
    return sum(is_within_role(other, level) for level in (role, *ancestor_roles(role)))
