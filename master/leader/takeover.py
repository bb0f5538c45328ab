"""Builds the in-memory state of a new leader from the registry.

The leader's memory may be lost at any time. So all unfinished work must follow from the registry:
waiting jobs, staging launches, kills, unacknowledged updates and disconnected frameworks.
"""

from collections import deque
from collections.abc import Iterator
from itertools import filterfalse
from typing import Final

from trimast.master.leader.agents.absences import resume_absences
from trimast.master.leader.agents.loss import continue_removal
from trimast.master.leader.allocator.ledger import Accounts, AgentAccount
from trimast.master.leader.effects import LeaderEffect
from trimast.master.leader.holders.checkpoints import schedule_round
from trimast.master.leader.holders.schedule import schedule_survey
from trimast.master.leader.jobs.stops import restart_instances, stop_later
from trimast.master.leader.periodic import ON_DEMAND, PeriodicTask
from trimast.master.leader.results.eviction import schedule_eviction
from trimast.master.leader.results.manifests import notice_new_manifests
from trimast.master.leader.scheduler.queue_updates import (
    SCANNED_MAX,
    count_scanned,
    update_jobs,
    wake,
    withdraw,
)
from trimast.master.leader.scheduler.stored_reservations import resume_reservation
from trimast.master.leader.settings import LeaderSettings
from trimast.master.leader.state import LeaderState
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.jobs.cohorts import Band, Cohort
from trimast.master.registry.jobs.dependencies import pending_dependencies
from trimast.master.registry.records import Participant
from trimast.master.registry.services.targets import split_by_version
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.info import JOBS
from trimast.model.releases import COMMAND_VERSION
from trimast.model.resources import NOTHING

RESUMED_MAX: Final = 100
"""The most jobs to read in one event loop iteration."""
SKIPPED_PER_JOB: Final = 10
"""Skipping this many dormant cohorts costs about as much as reading one job."""
REMAINDER_AFTER_MS: Final = 500
REMAINDER_PAUSE_MS: Final = 15
"""The jobs that cannot be next are read later, and with pauses, to leave the CPU to the starts."""


def take_over(
    registry: RegistryState,
    settings: LeaderSettings,
    *,
    id_prefix: str,
    wall_offset_ms: int,
    now_ms: int,
    clock_ms: ClusterMs | None = None,
    resumes_jobs: bool = True,
    waiting_agents: int = 0,
) -> LeaderState:
    """Return the state of a new leader. Call this once its `BeginEpoch` is applied.

    No command of an earlier leader can take effect after that, so the registry is complete. Nothing
    is sent yet: undelivered launches, kills and status updates are in the registry, and are sent
    when their receivers connect.

    Args:
        clock_ms: The present time on the cluster clock, or None to begin at the wall clock.
        resumes_jobs: False to leave jobs alone, because they made a previous leader fail.
        waiting_agents: The number of agents that already have a stream to this master.
    """
    state = LeaderState(
        registry,
        settings,
        epoch=registry.epoch,
        id_prefix=id_prefix,
        wall_offset_ms=wall_offset_ms,
        clock_offset_ms=wall_offset_ms if clock_ms is None else clock_ms - now_ms,
    )
    for periodic_task in PeriodicTask:
        if periodic_task not in ON_DEMAND:
            state.schedule_by(periodic_task, now_ms + settings.tick_ms, now_ms)
    if registry.rules_version < COMMAND_VERSION:  # The first requests to a new cluster need them.
        state.schedule_by(PeriodicTask.ADOPT_RULES, now_ms, now_ms)
    # An agent that has returned while there was no leader gets time to register.
    registered_by_ms = now_ms + settings.agent_reregister_timeout_ms + settings.tick_ms // 2
    state.schedule_by(PeriodicTask.FORGET_DEAD_AGENTS, registered_by_ms, now_ms)
    state.lease_ends.takeover_ms = now_ms
    _resume_shares(state)
    _resume_accounts(state)
    resume_absences(state, waiting_agents, now_ms)
    for agent in registry.inactive_agents():
        state.outage_backlog.to_exclude[agent.agent_id] = None
        continue_removal(state, agent.agent_id, now_ms)
    for framework in registry.frameworks.values():
        timeout_ms = max(
            framework.info.failover_timeout_ms, settings.framework_reregister_timeout_ms
        )
        state.frameworks.removed_at_ms[framework.framework_id] = now_ms + timeout_ms
    for framework_id in registry.frameworks_with_tasks():
        if framework_id not in registry.frameworks and framework_id != JOBS:
            state.retiring[framework_id] = deque(registry.task_ids_of(framework_id))
    if resumes_jobs:
        _inherit_jobs(state, now_ms)
    return state


def _resume_shares(state: LeaderState) -> None:
    """Copy the shares from the registry. Counting a million tasks would delay the takeover."""
    for framework_id, held in state.registry.held.items():
        for role, amounts in held.items():
            state.ledger.resume(Participant(framework_id, role), amounts)
    state.ledger.held_by_job = dict(state.registry.held_by_job)
    state.ledger.set_volume_sizes(state.registry.volume_mib)


def _resume_accounts(state: LeaderState) -> None:
    """Give each agent an account, from copies because the registry changes before the ledger."""
    registry = state.registry
    ledger = state.ledger
    agents = dict(registry.agents)
    used = dict(registry.used)

    def inherit(agent_id: AgentId) -> AgentAccount:
        total = agents.pop(agent_id).info.resources
        taken = used.pop(agent_id, NOTHING)
        return AgentAccount(total=total, free=total - taken, used=taken)

    ledger.accounts = Accounts(agents, inherit)
    for agent_id in registry.reserved:  # Idle reservations count against quotas from the start.
        if agents.pop(agent_id, None) is not None:
            del ledger.accounts[agent_id]
            ledger.add_agent(agent_id, registry.total_on(agent_id), registry.used_on(agent_id))
    if state.allocator.order.has_guarantees:
        state.allocator.order.resume_outside(registry.used, registry.total_used())


def _inherit_jobs(state: LeaderState, now_ms: int) -> None:
    """Continue what an earlier leader has begun: starts, stops and replacements of instances."""
    jobs = state.registry.jobs
    state.jobs.rollouts.takeover_ms = now_ms
    census = jobs.census
    for job in jobs.select(census.reserving):
        resume_reservation(state.jobs.reservations, split_by_version(jobs, job)[0], now_ms)
    inheritance = state.jobs.inheritance
    if len(jobs.records) - len(jobs.finished) <= RESUMED_MAX:
        inheritance.individuals.extend(filterfalse(jobs.finished.__contains__, jobs.records))
    else:
        inheritance.individuals.extend(
            sorted(census.individuals, key=census.individuals.__getitem__)
        )
        inheritance.bands.extend(census.cohorts)
        inheritance.remainder.extend(jobs.records)
    resume_jobs(state, now_ms)
    notice_new_manifests(state, now_ms)
    schedule_eviction(state, now_ms)
    schedule_round(state, now_ms)
    schedule_survey(state, now_ms)
    for agent in state.registry.agents.values():
        if agent.last_port:
            state.jobs.ports.resume(agent.info, agent.last_port)


def resume_jobs(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Read a batch of the inherited jobs, beginning with what the first start has to wait for."""
    inheritance = state.jobs.inheritance
    if not inheritance.allows_starts:
        _prepare_starts(state, now_ms)
        pause_ms = REMAINDER_AFTER_MS if inheritance.allows_starts else 0
    else:
        _read_remainder(state, now_ms)
        pause_ms = REMAINDER_PAUSE_MS
    if inheritance.is_complete:
        inheritance.forget_heads()
    else:
        state.schedule_by(PeriodicTask.RESUME_JOBS, now_ms + pause_ms, now_ms)
    return []


def read_band(state: LeaderState, band: Band, heads_max: int, now_ms: int) -> None:
    """Read the next heads behind the bookmark of a band, and advance the bookmark."""
    for _ in _limit_batch(state, heads_max):
        _read_next_head(state, band, now_ms)
    _place_bookmark(state, band, now_ms)


def _limit_batch(state: LeaderState, steps_max: int) -> Iterator[None]:
    """Yield before each step, until the steps have compared too many agents or needs."""
    scanned_max = count_scanned(state.jobs) + SCANNED_MAX
    for _ in range(steps_max):
        yield
        if count_scanned(state.jobs) >= scanned_max:
            return


def _prepare_starts(state: LeaderState, now_ms: int) -> None:
    inheritance = state.jobs.inheritance
    for _ in _limit_batch(state, RESUMED_MAX):
        if inheritance.individuals:
            _resume_individual(state, inheritance.individuals.popleft(), now_ms)
        elif inheritance.cohorts:
            _read_head(state, inheritance.cohorts.popleft(), now_ms)
        else:
            band = inheritance.bands.popleft()
            inheritance.open_band(state.registry.jobs.census, band)
            read_band(state, band, 1, now_ms)
        if inheritance.allows_starts:
            state.offer_soon((), now_ms)
            return


def _read_remainder(state: LeaderState, now_ms: int) -> None:
    inheritance = state.jobs.inheritance
    for _ in _limit_batch(state, RESUMED_MAX):
        if inheritance.unopened:
            read_band(state, next(iter(inheritance.unopened)), 1, now_ms)
        elif inheritance.remainder:
            name = inheritance.remainder.popleft()
            if name not in state.registry.jobs.finished:
                update_jobs(state, (name,), now_ms)
        else:
            return


def _place_bookmark(state: LeaderState, band: Band, now_ms: int) -> None:
    """Put the bookmark of a band before its oldest unread head, or remove it if none is left."""
    queue = state.jobs.queue
    unopened = state.jobs.inheritance.unopened
    if unopened[band]:
        index, _ = unopened[band][-1]
        queue.set_bookmark(band, index)
        wake(state, band.role, now_ms)
        return
    del unopened[band]
    queue.remove_bookmark(band)
    if not queue.has_role(band.role):
        withdraw(state, band.role, now_ms)


def _read_next_head(state: LeaderState, band: Band, now_ms: int) -> None:
    unopened = state.jobs.inheritance.unopened[band]
    for _ in range(min(SKIPPED_PER_JOB, len(unopened))):
        _, cohort = unopened.pop()
        if not _is_dormant(state.registry, cohort):
            _read_head(state, cohort, now_ms)
            return


def _read_head(state: LeaderState, cohort: Cohort, now_ms: int) -> None:
    scheduler = state.jobs
    census = state.registry.jobs.census
    if head := scheduler.inheritance.open_cohort(census, cohort, scheduler.starts.numbers):
        update_jobs(state, (head,), now_ms)


def _is_dormant(registry: RegistryState, cohort: Cohort) -> bool:
    """Return whether all members wait for a release or a dependency, which will requeue them."""
    if cohort.is_held:
        return True
    if not cohort.policy.after:
        return False
    indexes = registry.jobs.census.members_of(cohort)
    if not indexes:
        return True
    # A dependency may have been submitted again, and then holds up only the younger members.
    oldest = min(indexes, key=indexes.__getitem__)
    pending = pending_dependencies(registry, registry.jobs.records[oldest])
    # The end of a single instance requeues only the jobs that have been read.
    return any(dependency.number is None for dependency in pending)


def _resume_individual(state: LeaderState, name: JobName, now_ms: int) -> None:
    jobs = state.registry.jobs
    update_jobs(state, (name,), now_ms)
    if name not in jobs.instances:
        return
    job = jobs.records[name]
    if job.restart_before:
        restart_instances(state, name, now_ms)
    if job.cancelled or job.has_surplus:
        stop_later(state, name, now_ms)
