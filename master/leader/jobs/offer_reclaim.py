"""Starts waiting instances on resources that frameworks were offered and do not use."""

from typing import Final

from master.leader.effects import LeaderEffect
from master.leader.frameworks.offers import rescind_unanswered
from master.leader.frameworks.unanswered_offers import unanswered_offers
from master.leader.jobs.feasibility import Room, fits_in, most_free
from master.leader.jobs.gangs import start_gangs
from master.leader.jobs.placement import Placer
from master.leader.jobs.starts import (
    CHECKS_MAX,
    RECLAIM_OFFERS_AFTER_MS,
    STARTED_MAX,
    place_instances,
    prepare_rooms,
    ready_rooms_for,
    room_on,
    startable,
)
from master.leader.periodic import PeriodicTask
from master.leader.state import LeaderState
from master.registry.jobs.records import JobRecord
from trimast.model.framework import Offer
from trimast.model.ids import AgentId, JobName

PATIENCE_MS: Final = 2_000
"""How long jobs wait for the offers of an unresponsive framework."""
OFFERS_MAX: Final = 200
"""The most offers to compare with jobs in one event loop iteration, oldest first."""


def reclaim_offers(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Rescind unused offers that waiting jobs can use, examining the newest jobs first."""
    jobs = state.jobs
    offers = _unanswered(state, now_ms) if jobs.queue else {}
    if not offers:
        jobs.uncompared.clear()
        state.reschedule(PeriodicTask.RECLAIM_OFFERS, now_ms, is_more=False)
        return []
    if not jobs.uncompared:
        jobs.uncompared = list(jobs.waiting_since_ms)
    rooms = [room_on(state, agent_id) for agent_id in offers]
    for room in rooms:
        _add_offered(room, offers)
    largest_free = most_free(rooms)
    chosen: dict[str, dict[AgentId, None]] = {}
    gang: JobName | None = None
    checks = 0
    while checks < CHECKS_MAX and jobs.uncompared and gang is None:
        name = jobs.uncompared.pop()
        job = state.registry.jobs.records.get(name)
        checks += 1
        if job is None or name not in jobs.queue or not fits_in(job.info, largest_free):
            continue
        checks += len(rooms)
        if job.info.is_gang:
            found = _place_gang(state, job, offers, now_ms)
            gang = name if found else None
        else:
            prepare_rooms(state, job.info, rooms)
            count = len(startable(state, job, STARTED_MAX, now_ms))
            found = Placer(job.info, rooms, jobs.ports).place(count)
        chosen.setdefault(job.info.role, {}).update(dict.fromkeys(found))
    wait_ms = RECLAIM_OFFERS_AFTER_MS if jobs.uncompared else state.settings.tick_ms
    state.schedule_by(PeriodicTask.RECLAIM_OFFERS, now_ms + wait_ms, now_ms)
    agent_ids = dict.fromkeys(agent_id for found in chosen.values() for agent_id in found)
    taken = [offer for agent_id in agent_ids for offer in offers.get(agent_id, ())]
    effects = rescind_unanswered(state, taken, now_ms)
    if gang is not None:
        jobs.untried.append(gang)
        effects += start_gangs(state, now_ms)
    for role, agents in chosen.items():
        if agents:
            effects += place_instances(state, role, agents, now_ms)
    return effects


def _unanswered(state: LeaderState, now_ms: int) -> dict[AgentId, list[Offer]]:
    found: dict[AgentId, list[Offer]] = {}
    for offer in unanswered_offers(state, now_ms, PATIENCE_MS, OFFERS_MAX):
        found.setdefault(offer.agent_id, []).append(offer)
    return found


def _add_offered(room: Room, offers: dict[AgentId, list[Offer]]) -> None:
    for offer in offers.get(room.agent_id, ()):
        room.free += offer.resources


def _place_gang(
    state: LeaderState, job: JobRecord, offers: dict[AgentId, list[Offer]], now_ms: int
) -> dict[AgentId, int]:
    """Return a placement for all instances of a gang, or {} if they do not fit."""
    rooms = ready_rooms_for(state, job.info)
    for room in rooms:
        _add_offered(room, offers)
    count = len(startable(state, job, job.info.count, now_ms))
    found = Placer(job.info, rooms, state.jobs.ports).place(count)
    return found if sum(found.values()) == count else {}
