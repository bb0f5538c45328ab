"""Ranks users and roles with recent usage behind those without.

Past usage is averaged over one half-life and counts like current usage. Source: Slurm's Fair Tree
algorithm and its usage decay.
"""

from collections import Counter
from math import log
from typing import Final

from master.leader.chore import Chore
from master.leader.effects import LeaderEffect
from master.leader.state import LeaderState
from master.registry.usage import DAY_MS

RECOUNT_INTERVAL_MS: Final = 300_000
NEXT_DAY_MS: Final = 5
HALF_LIVES: Final = 5
"""Usage that is older than this many half-lives has negligible weight."""


def count_past_usage(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Recompute past usage, adding one day per event loop iteration."""
    half_life_ms = state.settings.share_half_life_ms
    if not half_life_ms:
        return []
    today = state.wall_ms(now_ms) // DAY_MS
    if not state.days_to_count:
        first = today - HALF_LIVES * half_life_ms // DAY_MS
        state.days_to_count = [day for day in state.registry.usage if day >= first]
        state.past_use = {}
    if state.days_to_count:
        day = state.days_to_count.pop()
        # As an average over the time in which the weights of all days add up to one half-life.
        weight = 0.5 ** ((today - day) * DAY_MS / half_life_ms) * 1000 * log(2) / half_life_ms
        for use, seconds in state.registry.usage.get(day, {}).items():
            past = state.past_use.setdefault((use.role, use.client), Counter())
            for name, milli in seconds.scalars:
                past[name] += milli * weight
    if state.days_to_count:
        state.schedule_by(Chore.COUNT_PAST_USAGE, now_ms + NEXT_DAY_MS, now_ms)
        return []
    roles: dict[str, Counter[str]] = {}
    for (role, _), past in state.past_use.items():
        roles.setdefault(role, Counter()).update(past)
    state.allocator.order.set_past(roles)
    state.jobs.queue.set_past(state.past_use)
    state.schedule_by(Chore.COUNT_PAST_USAGE, now_ms + RECOUNT_INTERVAL_MS, now_ms)
    return []
