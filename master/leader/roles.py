"""Applies role settings and recent usage to the allocator."""

from collections import Counter
from collections.abc import Iterator
from math import log
from typing import Final

from trimast.master.leader.effects import LeaderEffect
from trimast.master.leader.frameworks.offers import rescind
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.scheduler.queue_updates import wake
from trimast.master.leader.scheduler.ready_agents import update_usage_outside
from trimast.master.leader.state import LeaderState
from trimast.master.registry.cluster.roles import SetRoles
from trimast.master.registry.records import Participant
from trimast.model.framework import Offer, is_within_role
from trimast.model.resources import Resources, milli_text
from trimast.model.units import DAY_MS


def validate_role_limits(state: LeaderState, command: SetRoles) -> str | None:
    """Return an error if an unforced limit is below what a role uses or reserves, or None.

    Offers do not count, because they are rescinded.
    """
    if command.is_forced:
        return None
    state.update_shares()
    order = state.allocator.order
    for change in command.changes:
        if change.limit is None:
            continue
        for limit in change.limit.each:
            offered = sum(
                offer.resources.amounts.scalar_milli(limit.name)
                for offer in _offers_in(state, change.name)
            )
            used = order.used(change.name, limit.name) - offered
            if used > limit.milli:
                return (
                    f"{change.name} uses {milli_text(used)} {limit.name}, which is more than"
                    f" {milli_text(limit.milli)};"
                    " with `force`, it starts nothing until it uses less"
                )
    return None


def apply_role_changes(state: LeaderState, command: SetRoles, now_ms: int) -> list[LeaderEffect]:
    """Rescind the newest offers that exceed a limit, and reallocate the free resources."""
    order = state.allocator.order
    had_guarantees = order.has_guarantees
    order.apply_settings(change.name for change in command.changes)
    if order.has_guarantees and not had_guarantees:
        for agent_id in state.ledger.accounts.keys() - state.allocator.agents.keys():
            update_usage_outside(state.allocator, state.ledger, agent_id)
    effects: list[LeaderEffect] = []
    for change in command.changes:
        for offer in _offers_in(state, change.name):
            if not order.is_exceeded(change.name):
                break
            effects += rescind(state.frameworks, [offer], now_ms)
            state.update_shares()
    if command.rules:
        effects += _apply_rule_changes(state, now_ms)
    state.jobs.backlog.is_cluster_changed = True
    state.offer_soon(state.allocator.agents, now_ms)
    return effects


def _apply_rule_changes(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Search all queues again, and rescind the offers of users who exceed a limit."""
    state.jobs.searches.for_room.clear()
    for role in state.jobs.queue.roles:
        wake(state.jobs, role, now_ms)
    effects: list[LeaderEffect] = []
    for opened in reversed(list(state.ledger.open_offers.values())):
        offer = opened.offer
        left = state.allocator.user_headroom(Participant(offer.framework_id, offer.role))
        if min(left.values(), default=0) < 0:
            effects += rescind(state.frameworks, [offer], now_ms)
    return effects


def limits_against(state: LeaderState, role: str, more: Resources) -> list[str]:
    """Describe the limits that keep a role from using `more`, and who set them."""
    descriptions: list[str] = []
    for record, name, used, limit in state.allocator.order.limits_against(role, more):
        usage = f"{milli_text(used)} of {milli_text(limit)} {name}"
        description = f"role {record.name} uses {usage} in its quota"
        if record.set_by:
            description += f"; {record.set_by} set this limit"
        descriptions.append(description)
    return descriptions


def _offers_in(state: LeaderState, role: str) -> Iterator[Offer]:
    """Yield the offers to a role and its descendants, newest first."""
    for opened in reversed(list(state.ledger.open_offers.values())):
        if is_within_role(opened.offer.role, role):
            yield opened.offer


# Ranks users and roles with recent usage behind those without.
#
# Past usage is averaged over one half-life and counts like current usage. Source: Slurm's Fair Tree
# algorithm and its usage decay.

RECOUNT_INTERVAL_MS: Final = 300_000
NEXT_DAY_MS: Final = 5
HALF_LIVES: Final = 5
"""Usage that is older than this many half-lives has negligible weight."""


def count_past_usage(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Recompute past usage, adding one day per event loop iteration."""
    half_life_ms = state.settings.share_half_life_ms
    if not half_life_ms:
        return []
    today = state.clock_ms(now_ms) // DAY_MS
    if not state.days_to_count:
        first = today - HALF_LIVES * half_life_ms // DAY_MS
        # A later day comes from a wrong clock, and would never decay.
        state.days_to_count = [day for day in state.registry.usage if first <= day <= today + 1]
        state.past_usage = {}
    if state.days_to_count:
        day = state.days_to_count.pop()
        age_ms = max(0, today - day) * DAY_MS
        # The weight decays exponentially. It is scaled so that all days sum to an average.
        weight = 0.5 ** (age_ms / half_life_ms) * 1000 * log(2) / half_life_ms
        for use, seconds in state.registry.usage.get(day, {}).items():
            past = state.past_usage.get((use.role, use.user))
            if past is None:
                past = state.past_usage[use.role, use.user] = Counter()
            for name, milli in seconds.scalars:
                past[name] += milli * weight
    if state.days_to_count:
        state.schedule_by(PeriodicTask.COUNT_PAST_USAGE, now_ms + NEXT_DAY_MS, now_ms)
        return []
    roles: dict[str, Counter[str]] = {}
    for (role, _), past in state.past_usage.items():
        if role:  # Usage beyond `ROLES_PER_USER_MAX` has no role.
            roles.setdefault(role, Counter()).update(past)
    state.allocator.order.set_past(roles)
    state.jobs.queue.set_past(state.past_usage)
    state.schedule_by(PeriodicTask.COUNT_PAST_USAGE, now_ms + RECOUNT_INTERVAL_MS, now_ms)
    return []
