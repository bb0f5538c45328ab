"""Runs the periodic tasks that are due, one per event loop iteration.

A periodic task handles one batch and schedules itself again for the rest, because the leader sends
no heartbeats during an iteration. `tests/master/leader/test_loop_latency.py` has the bound.
"""

from collections.abc import Callable, Mapping
from functools import partial
from itertools import islice
from operator import itemgetter
from typing import Final

from trimast.master.leader.agents.absences import record_absences
from trimast.master.leader.agents.access_rules import share_access_rules
from trimast.master.leader.agents.claims import decide_challenges
from trimast.master.leader.agents.dead_agents import forget_dead_agents
from trimast.master.leader.agents.drain import drain_agents
from trimast.master.leader.agents.loss import (
    drop_unresponsive_links,
    mark_lost_agents,
    remove_agents,
)
from trimast.master.leader.agents.lost_instances import replace_lost_instances
from trimast.master.leader.agents.pings import ping_agents
from trimast.master.leader.agents.restore_hold import resolve_differences
from trimast.master.leader.agents.standby import invite_agents
from trimast.master.leader.allocation import allocate
from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.frameworks.accept_steps import resume_paused
from trimast.master.leader.frameworks.offers import expire_filters, rescind_expired
from trimast.master.leader.frameworks.operation_feedback import repeat_operation_updates
from trimast.master.leader.frameworks.status_updates import retry_deliveries
from trimast.master.leader.frameworks.subscription import (
    remove_absent_frameworks,
    retire_tasks_of_removed,
    send_heartbeats,
)
from trimast.master.leader.holders.checkpoints import survey_checkpoints
from trimast.master.leader.holders.controller import Run, make_copies
from trimast.master.leader.holders.result_audit import audit_results
from trimast.master.leader.holders.results import examine_changed, survey_results
from trimast.master.leader.jobs.cron import run_cron_jobs
from trimast.master.leader.jobs.stops import stop_instances
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.pools.machines import scale_pools
from trimast.master.leader.results.eviction import evict_jobs
from trimast.master.leader.results.manifests import write_manifests
from trimast.master.leader.results.transfers import Pass, Transfers
from trimast.master.leader.roles import count_past_usage
from trimast.master.leader.scheduler.inherited_jobs import resume_jobs
from trimast.master.leader.scheduler.offer_reclaim import reclaim_offers
from trimast.master.leader.scheduler.preemption import preempt_instances
from trimast.master.leader.scheduler.queue_updates import requeue_jobs, retry_instances
from trimast.master.leader.scheduler.reservations import maintain_reservations
from trimast.master.leader.services.autoscaler import scale_services
from trimast.master.leader.services.every_agent import cover_agents
from trimast.master.leader.services.rolling_updates import advance_rolling_updates
from trimast.master.leader.services.routing import route_services
from trimast.master.leader.services.spreading import spread_services
from trimast.master.leader.services.surges import advance_surges
from trimast.master.leader.state import LeaderState
from trimast.master.registry.versions import AdoptRules
from trimast.model.releases import COMMAND_VERSION

PROPOSED_AGAIN_MAX: Final = 100
RULES_AGAIN_MS: Final = 1_000


Handlers = Mapping[PeriodicTask, Callable[[int], list[LeaderEffect]]]


def on_deadline_passed(state: LeaderState, handlers: Handlers, now_ms: int) -> list[LeaderEffect]:
    """Run the most overdue periodic task. Others wait, so that events are handled in between."""
    periodic_task, due_ms = min(state.due_ms.items(), key=itemgetter(1))
    if due_ms > now_ms:
        return []
    del state.due_ms[periodic_task]
    effects = handlers[periodic_task](now_ms)
    for other, due_ms in state.due_ms.items():
        if due_ms <= now_ms:
            state.due_ms[other] = now_ms + 1
    return effects


def next_deadline_ms(state: LeaderState) -> int:
    return min(state.due_ms.values())


def propose_postponed(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    commands = list(islice(state.postponed, PROPOSED_AGAIN_MAX))
    for command in commands:
        del state.postponed[command]
    state.reschedule(PeriodicTask.PROPOSE_POSTPONED, now_ms, is_more=False)
    return [propose(state, command, now_ms) for command in commands]


def adopt_rules(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Propose this release's rules, until every master supports them and they are adopted."""
    if state.registry.rules_version >= COMMAND_VERSION:
        return []
    state.schedule_by(PeriodicTask.ADOPT_RULES, now_ms + RULES_AGAIN_MS, now_ms)
    return [propose(state, AdoptRules(COMMAND_VERSION), now_ms)]


def bind_periodic_tasks(state: LeaderState) -> Handlers:
    """Return the handler of each periodic task, with its subject."""
    return {
        PeriodicTask.MAKE_OFFERS: partial(allocate, state),
        PeriodicTask.EXPIRE_FILTERS: partial(expire_filters, state),
        PeriodicTask.RESCIND_EXPIRED_OFFERS: partial(rescind_expired, state.frameworks),
        PeriodicTask.DROP_UNRESPONSIVE_AGENTS: partial(drop_unresponsive_links, state.sessions),
        PeriodicTask.MARK_LOST_AGENTS: partial(mark_lost_agents, state.sessions),
        PeriodicTask.RECORD_ABSENCES: partial(record_absences, state.sessions),
        PeriodicTask.DECIDE_CHALLENGES: partial(decide_challenges, state.sessions),
        PeriodicTask.AUDIT_RESULTS: partial(audit_results, state),
        PeriodicTask.EVICT_JOBS: partial(evict_jobs, state.retention),
        PeriodicTask.RESUME_JOBS: partial(resume_jobs, state.jobs),
        PeriodicTask.WRITE_MANIFESTS: partial(write_manifests, state.retention),
        PeriodicTask.INVITE_AGENTS: partial(invite_agents, state),
        PeriodicTask.SHARE_ACCESS_RULES: partial(share_access_rules, state),
        PeriodicTask.PING_AGENTS: partial(ping_agents, state),
        PeriodicTask.REMOVE_ABSENT_FRAMEWORKS: partial(remove_absent_frameworks, state.frameworks),
        PeriodicTask.SEND_HEARTBEATS: partial(send_heartbeats, state.frameworks),
        PeriodicTask.REPEAT_REPORTS: partial(retry_deliveries, state.frameworks),
        PeriodicTask.REPEAT_OPERATION_UPDATES: partial(repeat_operation_updates, state.frameworks),
        PeriodicTask.PROPOSE_POSTPONED: partial(propose_postponed, state),
        PeriodicTask.RETIRE_TASKS: partial(retire_tasks_of_removed, state.frameworks),
        PeriodicTask.RETRY_INSTANCES: partial(retry_instances, state.jobs),
        PeriodicTask.REQUEUE_JOBS: partial(requeue_jobs, state.jobs),
        PeriodicTask.RECLAIM_OFFERS: partial(reclaim_offers, state.jobs),
        PeriodicTask.ADVANCE_ROLLING_UPDATES: partial(advance_rolling_updates, state.jobs),
        PeriodicTask.ADVANCE_SURGES: partial(advance_surges, state.jobs),
        PeriodicTask.SCALE_SERVICES: partial(scale_services, state.jobs),
        PeriodicTask.SPREAD_SERVICES: partial(spread_services, state.jobs),
        PeriodicTask.COVER_AGENTS: partial(cover_agents, state.jobs),
        PeriodicTask.ROUTE_SERVICES: partial(route_services, state),
        PeriodicTask.SCALE_POOLS: partial(scale_pools, state.pools),
        PeriodicTask.RUN_CRON_JOBS: partial(run_cron_jobs, state.jobs),
        PeriodicTask.MAINTAIN_RESERVATIONS: partial(maintain_reservations, state.jobs),
        PeriodicTask.PREEMPT_INSTANCES: partial(preempt_instances, state.jobs),
        PeriodicTask.STOP_INSTANCES: partial(stop_instances, state.jobs),
        PeriodicTask.REPLACE_LOST_INSTANCES: partial(replace_lost_instances, state.sessions),
        PeriodicTask.DRAIN_AGENTS: partial(drain_agents, state.sessions),
        PeriodicTask.MAKE_COPIES: partial(make_copies, state.copies, _list_passes(state.transfers)),
        PeriodicTask.ADOPT_RULES: partial(adopt_rules, state),
        PeriodicTask.FORGET_DEAD_AGENTS: partial(forget_dead_agents, state.sessions),
        PeriodicTask.REMOVE_AGENTS: partial(remove_agents, state.sessions),
        PeriodicTask.COUNT_PAST_USAGE: partial(count_past_usage, state),
        PeriodicTask.RESUME_ACCEPTS: partial(resume_paused, state.frameworks),
        PeriodicTask.RESOLVE_DIFFERENCES: partial(resolve_differences, state),
    }


def _list_passes(transfers: Transfers) -> list[tuple[Pass, Run]]:
    return [
        (transfers.changed_jobs, examine_changed),
        (transfers.result_survey, survey_results),
        (transfers.checkpoint_survey, survey_checkpoints),
    ]
