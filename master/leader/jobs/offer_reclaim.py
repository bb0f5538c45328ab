"""Starts waiting instances on resources that frameworks were offered and do not use."""

from itertools import islice
from typing import Final, NamedTuple

from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.frameworks.offers import rescind_unanswered
from trimast.master.leader.frameworks.unanswered_offers import unanswered_offers
from trimast.master.leader.jobs.feasibility import (
    Obstacle,
    Snapshot,
    assess,
    assess_limits,
    candidate_agents,
)
from trimast.master.leader.jobs.interfaces import PlanContext
from trimast.master.leader.jobs.needed_offers import find_needed_offers
from trimast.master.leader.jobs.placement import Placer
from trimast.master.leader.jobs.queue_updates import RECLAIM_OFFERS_AFTER_MS, wake_for_changes
from trimast.master.leader.jobs.starts import CHECKS_MAX, CHECKS_PER_JOB, STARTED_MAX, try_to_start
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.state import LeaderState
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.starts import StartInstances
from trimast.master.registry.jobs.targets import split_by_version
from trimast.model.framework import Offer
from trimast.model.ports import PortPicker

PATIENCE_MS: Final = 2_000
"""How long jobs wait for the offers of an unresponsive framework."""
OFFERS_MAX: Final = 200
"""The most offers to compare with jobs in one event loop iteration, oldest first."""


def reclaim_offers(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Rescind unused offers that a waiting job can use, examining the newest jobs first."""
    scheduler = state.jobs
    offers: list[Offer] = []
    if scheduler.queue:
        offers = unanswered_offers(state, now_ms, PATIENCE_MS, OFFERS_MAX)
    if not offers:
        scheduler.uncompared.clear()
    elif not scheduler.uncompared:
        scheduler.uncompared = list(scheduler.waiting.since_ms)
    effects: list[LeaderEffect] = []
    checks = 0
    # The first success ends the loop, because some of `offers` are then no longer open.
    while checks < CHECKS_MAX and scheduler.uncompared and not effects:
        job = state.registry.jobs.records.get(scheduler.uncompared.pop())
        checks += CHECKS_PER_JOB
        if job is None or job.info.name not in scheduler.queue:
            continue
        for version in split_by_version(state.registry.jobs, job):
            checks += len(offers)
            reclaim = _choose_offers(state, version, offers, now_ms)
            if reclaim is not None:
                break
        else:
            continue
        effects = rescind_unanswered(state, reclaim.offers, now_ms)
        # Index the freed resources and take them at once, before an allocation offers them again.
        wake_for_changes(state, now_ms)
        start = try_to_start(
            state, Snapshot(state, version.info), version, reclaim.instances, now_ms
        )
        if isinstance(start, StartInstances):
            effects.append(propose(state, start, now_ms))
    wait_ms = state.settings.tick_ms
    if scheduler.uncompared or effects:
        wait_ms = RECLAIM_OFFERS_AFTER_MS
    state.schedule_by(PeriodicTask.RECLAIM_OFFERS, now_ms + wait_ms, now_ms)
    return effects


class _Reclaim(NamedTuple):
    """The offers to rescind for a job, and how many instances it should then start."""

    offers: list[Offer]
    instances: int


def _choose_offers(
    state: PlanContext, job: JobRecord, offers: list[Offer], now_ms: int
) -> _Reclaim | None:
    """Choose the offers that a job needs, or return None if no offer helps it."""
    info = job.info
    wanted = len(state.jobs.startable(job, STARTED_MAX, state.clock_ms(now_ms)))
    if not wanted:
        return None
    agent_ids = [offer.agent_id for offer in offers]
    if info.policy.is_gang:
        agent_ids += candidate_agents(state, info)  # It may need offered and free room together.
    elif assess_limits(Snapshot(state, info), 1).obstacle is Obstacle.QUOTA:
        # The offers may hold only the quota, while the room is free on another agent.
        agent_ids += islice(candidate_agents(state, info), wanted)
    snapshot = Snapshot(state, info, dict.fromkeys(agent_ids))
    for offer in offers:
        snapshot.rescind(offer)
    count = assess(snapshot, wanted).instances
    if not count:
        return None
    # A trial placement shows which offers are needed. It must not advance the real port picker.
    agents = Placer(info, snapshot.rooms.values(), PortPicker()).place(count)
    needed = find_needed_offers(snapshot, offers, agents)
    if not needed:
        return None
    return _Reclaim(needed, count)
