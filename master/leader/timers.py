"""Runs the periodic tasks that are due, one per event loop iteration.

A periodic task handles one batch and schedules itself again for the rest, because the leader sends
no heartbeats during an iteration. `tests/master/leader/test_loop_latency.py` has the bound.
"""

from collections.abc import Callable, Mapping
from itertools import islice
from operator import itemgetter
from typing import Final

from trimast.master.leader.access_rules import share_access_rules
from trimast.master.leader.agents.absences import record_absences
from trimast.master.leader.agents.claims import decide_challenges
from trimast.master.leader.agents.dead_agents import forget_dead_agents
from trimast.master.leader.agents.drain import drain_agents
from trimast.master.leader.agents.loss import (
    drop_unresponsive_links,
    mark_lost_agents,
    remove_agents,
)
from trimast.master.leader.agents.pings import ping_agents
from trimast.master.leader.agents.standby import invite_agents
from trimast.master.leader.allocation import allocate
from trimast.master.leader.effects import LeaderEffect, SendHeartbeat, propose
from trimast.master.leader.frameworks.accept_steps import resume_paused
from trimast.master.leader.frameworks.offers import expire_filters, rescind_expired
from trimast.master.leader.frameworks.operation_feedback import repeat_operation_updates
from trimast.master.leader.frameworks.status_updates import retry_deliveries
from trimast.master.leader.frameworks.subscription import retire_tasks_of_removed
from trimast.master.leader.holders.checkpoints import copy_checkpoints
from trimast.master.leader.holders.results import copy_results
from trimast.master.leader.jobs.cron import run_cron_jobs
from trimast.master.leader.jobs.stops import replace_lost_instances, stop_instances
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.pools.machines import scale_pools
from trimast.master.leader.restore_hold import resolve_differences
from trimast.master.leader.results.eviction import evict_jobs
from trimast.master.leader.results.manifests import write_manifests
from trimast.master.leader.results.result_audit import audit_results
from trimast.master.leader.roles import count_past_usage
from trimast.master.leader.scheduler.offer_reclaim import reclaim_offers
from trimast.master.leader.scheduler.preemption import preempt_instances
from trimast.master.leader.scheduler.prefetch import revoke_overdue_prefetches
from trimast.master.leader.scheduler.queue_updates import requeue_jobs, retry_instances
from trimast.master.leader.scheduler.reservations import maintain_reservations
from trimast.master.leader.services.autoscaler import scale_services
from trimast.master.leader.services.every_agent import cover_agents
from trimast.master.leader.services.rolling_updates import advance_rolling_updates
from trimast.master.leader.services.spreading import spread_services
from trimast.master.leader.services.surges import advance_surges
from trimast.master.leader.state import LeaderState
from trimast.master.leader.takeover import resume_jobs
from trimast.master.registry.frameworks.registration import RemoveFramework
from trimast.master.registry.versions import AdoptRules
from trimast.model.releases import COMMAND_VERSION

PROPOSED_AGAIN_MAX: Final = 100
RULES_AGAIN_MS: Final = 1_000


def on_deadline_passed(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Run the most overdue periodic task. Others wait, so that events are handled in between."""
    periodic_task, due_ms = min(state.due_ms.items(), key=itemgetter(1))
    if due_ms > now_ms:
        return []
    del state.due_ms[periodic_task]
    effects = _PERIODIC_TASKS[periodic_task](state, now_ms)
    for other, due_ms in state.due_ms.items():
        if due_ms <= now_ms:
            state.due_ms[other] = now_ms + 1
    return effects


def next_deadline_ms(state: LeaderState) -> int:
    return min(state.due_ms.values())


def send_heartbeats(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    effects: list[LeaderEffect] = []
    for stream in state.frameworks.stream_of.values():
        if stream.heartbeat_ms <= now_ms:
            stream.heartbeat_ms = now_ms + state.settings.heartbeat_ms
            effects.append(SendHeartbeat(stream.stream_id))
    state.reschedule(PeriodicTask.SEND_HEARTBEATS, now_ms, is_more=False)
    return effects


def propose_postponed(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    commands = list(islice(state.postponed, PROPOSED_AGAIN_MAX))
    for command in commands:
        del state.postponed[command]
    state.reschedule(PeriodicTask.PROPOSE_POSTPONED, now_ms, is_more=False)
    return [propose(state, command, now_ms) for command in commands]


def remove_absent_frameworks(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    removed_at_ms = state.frameworks.removed_at_ms
    overdue = [f for f, due_ms in removed_at_ms.items() if due_ms <= state.listening_ms(now_ms)]
    effects: list[LeaderEffect] = []
    for framework_id in overdue:
        oldest = next(state.registry.tasks_of_framework(framework_id), None)
        if oldest is not None and state.registry.restore.protects(oldest):
            continue
        del removed_at_ms[framework_id]
        framework = state.registry.frameworks.get(framework_id)
        if framework is not None:
            removal = RemoveFramework(framework_id, framework.subscription)
            effects.append(propose(state, removal, now_ms))
    state.reschedule(PeriodicTask.REMOVE_ABSENT_FRAMEWORKS, now_ms, is_more=False)
    return effects


def adopt_rules(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Propose this release's rules, until every master supports them and they are adopted."""
    if state.registry.rules_version >= COMMAND_VERSION:
        return []
    state.schedule_by(PeriodicTask.ADOPT_RULES, now_ms + RULES_AGAIN_MS, now_ms)
    return [propose(state, AdoptRules(COMMAND_VERSION), now_ms)]


_PERIODIC_TASKS: Final[Mapping[PeriodicTask, Callable[[LeaderState, int], list[LeaderEffect]]]] = {
    PeriodicTask.MAKE_OFFERS: allocate,
    PeriodicTask.EXPIRE_FILTERS: expire_filters,
    PeriodicTask.RESCIND_EXPIRED_OFFERS: rescind_expired,
    PeriodicTask.DROP_UNRESPONSIVE_AGENTS: drop_unresponsive_links,
    PeriodicTask.MARK_LOST_AGENTS: mark_lost_agents,
    PeriodicTask.RECORD_ABSENCES: record_absences,
    PeriodicTask.DECIDE_CHALLENGES: decide_challenges,
    PeriodicTask.AUDIT_RESULTS: audit_results,
    PeriodicTask.EVICT_JOBS: evict_jobs,
    PeriodicTask.RESUME_JOBS: resume_jobs,
    PeriodicTask.WRITE_MANIFESTS: write_manifests,
    PeriodicTask.INVITE_AGENTS: invite_agents,
    PeriodicTask.SHARE_ACCESS_RULES: share_access_rules,
    PeriodicTask.PING_AGENTS: ping_agents,
    PeriodicTask.REMOVE_ABSENT_FRAMEWORKS: remove_absent_frameworks,
    PeriodicTask.SEND_HEARTBEATS: send_heartbeats,
    PeriodicTask.REPEAT_REPORTS: retry_deliveries,
    PeriodicTask.REPEAT_OPERATION_UPDATES: repeat_operation_updates,
    PeriodicTask.PROPOSE_POSTPONED: propose_postponed,
    PeriodicTask.RETIRE_TASKS: retire_tasks_of_removed,
    PeriodicTask.RETRY_INSTANCES: retry_instances,
    PeriodicTask.REQUEUE_JOBS: requeue_jobs,
    PeriodicTask.RECLAIM_OFFERS: reclaim_offers,
    PeriodicTask.ADVANCE_ROLLING_UPDATES: advance_rolling_updates,
    PeriodicTask.ADVANCE_SURGES: advance_surges,
    PeriodicTask.SCALE_SERVICES: scale_services,
    PeriodicTask.SPREAD_SERVICES: spread_services,
    PeriodicTask.COVER_AGENTS: cover_agents,
    PeriodicTask.SCALE_POOLS: scale_pools,
    PeriodicTask.RUN_CRON_JOBS: run_cron_jobs,
    PeriodicTask.MAINTAIN_RESERVATIONS: maintain_reservations,
    PeriodicTask.PREEMPT_INSTANCES: preempt_instances,
    PeriodicTask.STOP_INSTANCES: stop_instances,
    PeriodicTask.REPLACE_LOST_INSTANCES: replace_lost_instances,
    PeriodicTask.DRAIN_AGENTS: drain_agents,
    PeriodicTask.COPY_CHECKPOINTS: copy_checkpoints,
    PeriodicTask.COPY_RESULTS: copy_results,
    PeriodicTask.ADOPT_RULES: adopt_rules,
    PeriodicTask.FORGET_DEAD_AGENTS: forget_dead_agents,
    PeriodicTask.REMOVE_AGENTS: remove_agents,
    PeriodicTask.COUNT_PAST_USAGE: count_past_usage,
    PeriodicTask.REVOKE_PREFETCHES: revoke_overdue_prefetches,
    PeriodicTask.RESUME_ACCEPTS: resume_paused,
    PeriodicTask.RESOLVE_DIFFERENCES: resolve_differences,
}
