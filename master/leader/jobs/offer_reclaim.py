"""Starts waiting instances on resources that frameworks were offered and do not use."""

from typing import Final

from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.frameworks.offers import rescind_unanswered
from trimast.master.leader.frameworks.unanswered_offers import unanswered_offers
from trimast.master.leader.jobs.feasibility import Snapshot, assess, candidate_agents
from trimast.master.leader.jobs.placement import Placer
from trimast.master.leader.jobs.queue_updates import RECLAIM_OFFERS_AFTER_MS, wake_for_changes
from trimast.master.leader.jobs.starts import CHECKS_MAX, CHECKS_PER_JOB, STARTED_MAX, try_to_start
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.state import LeaderState
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.starts import StartInstances
from trimast.model.framework import Offer
from trimast.model.ports import PortPicker

PATIENCE_MS: Final = 2_000
"""How long jobs wait for the offers of an unresponsive framework."""
OFFERS_MAX: Final = 200
"""The most offers to compare with jobs in one event loop iteration, oldest first."""


def reclaim_offers(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Rescind unused offers that a waiting job can use, examining the newest jobs first."""
    jobs = state.jobs
    offers = unanswered_offers(state, now_ms, PATIENCE_MS, OFFERS_MAX) if jobs.queue else []
    if not offers:
        jobs.uncompared.clear()
    elif not jobs.uncompared:
        jobs.uncompared = list(jobs.waiting.since_ms)
    effects: list[LeaderEffect] = []
    checks = 0
    while checks < CHECKS_MAX and jobs.uncompared and not effects:
        job = state.registry.jobs.records.get(jobs.uncompared.pop())
        checks += CHECKS_PER_JOB
        if job is not None and job.info.name in jobs.queue:
            checks += len(offers)
            effects = _start_on_offers(state, job, offers, now_ms)
    wait_ms = RECLAIM_OFFERS_AFTER_MS if jobs.uncompared or effects else state.settings.tick_ms
    state.schedule_by(PeriodicTask.RECLAIM_OFFERS, now_ms + wait_ms, now_ms)
    return effects


def _start_on_offers(
    state: LeaderState, job: JobRecord, offers: list[Offer], now_ms: int
) -> list[LeaderEffect]:
    info = job.info
    free = candidate_agents(state, info) if info.is_gang else ()
    snapshot = Snapshot(state, info, dict.fromkeys((*(each.agent_id for each in offers), *free)))
    for offer in offers:
        snapshot.rescind(offer)
    wanted = len(state.jobs.startable(job, STARTED_MAX, state.wall_ms(now_ms)))
    count = assess(snapshot, wanted).instances if wanted else 0
    agents = Placer(info, snapshot.rooms.values(), PortPicker()).place(count) if count else {}
    taken = [offer for offer in offers if offer.agent_id in agents]
    if not taken:
        return []
    effects = rescind_unanswered(state, taken, now_ms)
    wake_for_changes(state, now_ms)
    start = try_to_start(Snapshot(state, info), job, count, now_ms)
    return (
        [*effects, propose(state, start, now_ms)] if isinstance(start, StartInstances) else effects
    )
