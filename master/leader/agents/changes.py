"""Applies the changes of an agent's status to the rest of the leader.

Handlers pass their events to `apply_agent_event`, which updates the tracker, the allocator, the
ledger and offers together. All other code only reads `state.agents.status(agent_id)`.
"""

from itertools import chain
from typing import Final

from trimast.master.leader.agents.state import AgentSessions
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import LeaderEffect, LogAgentStall, propose
from trimast.master.leader.frameworks.offers import withdraw_offers_of_agent
from trimast.master.leader.frameworks.status_updates import announce_tasks
from trimast.master.leader.liveness.events import AdmissionCommitted, AgentEvent
from trimast.master.leader.liveness.states import UNKNOWN_AGENT
from trimast.master.leader.liveness.tracker import StatusChange
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.scheduler.queue_updates import requeue_soon
from trimast.master.leader.scheduler.ready_agents import update_index_entry
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.master.leader.scheduler.user_limits import find_user_headroom
from trimast.master.registry.cluster.agents import RecordAbsences, RecordAgentStall
from trimast.master.registry.command import Command
from trimast.master.registry.frameworks.tasks import RequestKill
from trimast.master.registry.jobs.teams import find_payer
from trimast.master.registry.records import Absence, TaskRecord
from trimast.model.ids import AgentId
from trimast.model.status_update import StatusReason

RECORD_AFTER_MS: Final = 1_000
"""An outage is stored with this delay, so a mere reconnection causes no write."""


def apply_agent_event(
    state: AgentSessions, agent_id: AgentId, event: AgentEvent, now_ms: int
) -> list[LeaderEffect]:
    """Give an event to the tracker, and update all that depends on the agent's status."""
    change = state.agents.handle(agent_id, event, state.listening_ms(now_ms))
    before = change.before
    after = change.after
    effects: list[LeaderEffect] = []
    if change.closed_link is not None:
        state.traffic.forget(change.closed_link.link_id)
        record_outage_soon(state, agent_id, now_ms)  # A new agent had no record at its hello.
    if isinstance(event, AdmissionCommitted):
        state.outage_backlog.to_exclude.pop(agent_id, None)
        state.ledger.set_lost(agent_id, {})
    if after.outage is not before.outage:
        _on_outage_changed(state, agent_id, change, now_ms)
        effects += _store_outage(state, agent_id, now_ms)
    if after.last_stall != before.last_stall and after.is_connected:
        effects += _announce_stall(state, agent_id, after.last_stall, now_ms)
    if before.outage is not None and before.outage.was_marked and after.is_working:
        message = "The agent was unreachable and has reconnected"
        reason = StatusReason.AGENT_REREGISTERED
        effects += announce_tasks(state.frameworks, agent_id, reason, message, now_ms)
    if after.accepts_tasks != before.accepts_tasks:
        effects += update_allocator(state, agent_id, now_ms)
    return effects


def update_allocator(state: AgentSessions, agent_id: AgentId, now_ms: int) -> list[LeaderEffect]:
    """Offer an agent's resources exactly if both its status and its phase allow new tasks."""
    record = state.registry.agents.get(agent_id)
    is_in_service = record is not None and record.rules.accepts_tasks
    if is_in_service and state.agents.status(agent_id).accepts_tasks:
        state.allocator.add_agent(agent_id, state.registry.total_on(agent_id))
        state.offer_soon((), now_ms)
        return []
    state.allocator.remove_agent(agent_id)
    update_index_entry(state.jobs, agent_id)
    return withdraw_offers_of_agent(state.frameworks, agent_id)


def follow_agent_rules(state: AgentSessions, agent_id: AgentId, now_ms: int) -> list[LeaderEffect]:
    """Take back what an agent was promised for under its former rules, and allocate it anew."""
    effects = withdraw_offers_of_agent(state.frameworks, agent_id)
    return effects + update_allocator(state, agent_id, now_ms)


def exclude_from_shares(state: AgentSessions, agent_id: AgentId) -> None:
    """Exclude the written-off tasks of an absent agent from their roles' shares and quotas."""
    state.outage_backlog.to_exclude.pop(agent_id, None)
    if agent_id in state.registry.agents and not state.agents.status(agent_id).is_working:
        state.ledger.set_lost(agent_id, state.registry.written_off_on(agent_id))
        update_index_entry(state.jobs, agent_id)


def record_outage_soon(state: LeaderContext, agent_id: AgentId, now_ms: int) -> None:
    """Have the registry learn that an agent has stopped working, or works again."""
    unrecorded = state.outage_backlog.unrecorded
    if agent_id in unrecorded:
        return
    due_ms = now_ms + RECORD_AFTER_MS + state.agents.reconnect_allowance_ms
    unrecorded[agent_id] = state.listening_ms(due_ms)
    state.schedule_by(PeriodicTask.RECORD_ABSENCES, due_ms, now_ms)


def _store_outage(state: AgentSessions, agent_id: AgentId, now_ms: int) -> list[LeaderEffect]:
    """Store a changed outage soon, but its end at once."""
    record = state.registry.agents.get(agent_id)
    if record is None:
        return []
    if agent_id in state.agents.outages:
        record_outage_soon(state, agent_id, now_ms)
        return []
    if record.absence is None:
        return []
    # This precedes the agent's next launch in the log. Otherwise, the next leader could count the
    # former outage against that task.
    return propose_absences(state, [(agent_id, None)], now_ms)


def propose_absences(
    state: AgentSessions, absences: list[tuple[AgentId, Absence | None]], now_ms: int
) -> list[LeaderEffect]:
    """Propose these changes. A return must first rule out the adoptions that exceed a quota."""
    returned = (agent_id for agent_id, absence in absences if absence is None)
    tasks = chain.from_iterable(map(state.registry.tasks_of_agent, returned))
    deferred = (task for task in tasks if task.kill is not None and task.kill.is_deferred)
    commands: list[Command] = [
        RequestKill(task.framework_id, task.info.task_id, None)
        for task in deferred
        if _exceeds_quota(state.jobs, task)
    ]
    commands.append(RecordAbsences(tuple(absences)))
    return [propose(state, command, now_ms) for command in commands]


def _exceeds_quota(state: JobScheduler, task: TaskRecord) -> bool:
    """Return whether a task on a working agent, which the ledger counts, is beyond a limit."""
    state.update_shares()
    limits = state.allocator.order.limits_against(task.role, task.info.resources)
    if any(used > limit for _, _, used, limit in limits):
        return True
    job = state.registry.jobs.records.get(task.instance_id.job)
    if job is None:
        return False
    headroom = find_user_headroom(state, find_payer(state.registry, job), task.role)
    return any(task.info.resources.scalar_milli(name) > left for name, left in headroom.items())


def _on_outage_changed(
    state: AgentSessions, agent_id: AgentId, change: StatusChange, now_ms: int
) -> None:
    state.jobs.lost.reexamine(agent_id)
    if change.after.outage is not None:
        if change.before.outage is None:
            state.lease_ends.outage_began_ms[agent_id] = now_ms
        if change.before is UNKNOWN_AGENT:  # Many new agents at once must not engage the brake.
            state.brake.assess(agent_id)
        return
    state.lease_ends.outage_began_ms.pop(agent_id, None)
    state.brake.on_outage_ended(agent_id)
    continuing = state.jobs.lost.set_overdue(agent_id, {})
    requeue_soon(state, state.jobs.backlog, continuing, now_ms)
    if agent_id in state.ledger.accounts and change.after.is_working:
        state.ledger.set_lost(agent_id, {})


def _announce_stall(
    state: LeaderContext, agent_id: AgentId, stall: str | None, now_ms: int
) -> list[LeaderEffect]:
    """Tell operators of a change. No decision waits for the command, which may be refused."""
    hostname = state.agents.link_of[agent_id].info.hostname
    reason = stall or ""  # The stored format of a recovery.
    return [
        LogAgentStall(agent_id, hostname, reason),
        propose(state, RecordAgentStall(agent_id, reason), now_ms),
    ]
