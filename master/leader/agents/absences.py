"""Stores the deadlines of absent agents in the registry, and resumes them after a failover.

The leader's memory decides, and the registry follows it with a delay. So an agent that merely
reconnects, as all do after a failover, causes no write.
"""

from itertools import islice
from typing import Final

from trimast.master.leader.agents.brake import RECOVERY_MS
from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.settings import MS_PER_AGENT
from trimast.master.leader.state import LeaderState
from trimast.master.registry.agents import RecordAbsences
from trimast.master.registry.records import Absence
from trimast.model.ids import AgentId

RECORD_AFTER_MS: Final = 1_000
RECORDED_MAX: Final = 200
TAKEOVER_GRACE_MS: Final = 2_000
"""No deadline expires this soon after a takeover. Live agents wait at every master, and register
within that time, however long there was no leader and however wrong its clock is."""
RESTART_GRACE_MS: Final = 30_000
"""The time for an orderly restart of an agent, after which `lost_after` begins to count."""


def begin_absence(state: LeaderState, agent_id: AgentId, since_ms: int, now_ms: int) -> None:
    """Start the deadlines of an agent that has stopped working, from a listening time."""
    # Earlier deadlines stay, or an agent that keeps reconnecting would keep its work forever.
    state.jobs.lost.since_ms.setdefault(agent_id, since_ms)
    lost_at_ms = state.agent_deadline_ms(since_ms, state.settings.agent_timeout_ms)
    state.agents.lost_at_ms.setdefault(agent_id, lost_at_ms)
    note_absence_changed(state, agent_id, now_ms)


def end_absence(state: LeaderState, agent_id: AgentId, now_ms: int) -> None:
    """Cancel the deadlines of an agent that is ready for tasks and not stalled."""
    if agent_id in state.jobs.lost.since_ms:
        note_absence_changed(state, agent_id, now_ms)
    state.agents.forget_absence(agent_id)
    state.jobs.lost.forget(agent_id)
    account = state.ledger.accounts.get(agent_id)
    if account is not None and account.lost is not None:
        state.ledger.mark_reachable(agent_id)


def note_absence_changed(state: LeaderState, agent_id: AgentId, now_ms: int) -> None:
    """Have the registry learn that an agent has stopped working, or works again."""
    due_ms = state.agent_deadline_ms(state.listening_ms(now_ms), RECORD_AFTER_MS)
    state.agents.unrecorded.setdefault(agent_id, due_ms)
    state.schedule_by(PeriodicTask.RECORD_ABSENCES, due_ms + state.uncounted_ms, now_ms)


def note_all_absences_changed(state: LeaderState, now_ms: int) -> None:
    """Have the registry learn that the brake has begun or ceased to hold the absent agents."""
    absent = dict.fromkeys(state.jobs.lost.since_ms, state.listening_ms(now_ms))
    state.agents.unrecorded.update(absent)
    state.schedule_by(PeriodicTask.RECORD_ABSENCES, now_ms, now_ms)


def record_absences(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Propose a batch of the absences that differ from those in the registry."""
    unrecorded = state.agents.unrecorded
    due: list[AgentId] = []
    if state.registry.has_rules_of_1_1:
        oldest = islice(unrecorded.items(), RECORDED_MAX)
        due = [agent_id for agent_id, due_ms in oldest if due_ms <= state.listening_ms(now_ms)]
    changes: list[tuple[AgentId, Absence | None]] = []
    for agent_id in due:
        del unrecorded[agent_id]
        agent = state.registry.agents.get(agent_id)
        absence = _describe_absence(state, agent_id)
        if agent is not None and not _is_alike(agent.absence, absence):
            changes.append((agent_id, absence))
    if unrecorded:
        state.reschedule(PeriodicTask.RECORD_ABSENCES, now_ms, is_more=len(due) == RECORDED_MAX)
    if not changes:
        return []
    return [propose(state, RecordAbsences(tuple(changes)), now_ms)]


def on_absences_decided(state: LeaderState, command: RecordAbsences, now_ms: int) -> None:
    """Compare again, since the command may have been refused, or an agent may have returned."""
    for agent_id, _ in command.absences:
        note_absence_changed(state, agent_id, now_ms)


def _describe_absence(state: LeaderState, agent_id: AgentId) -> Absence | None:
    since_ms = state.jobs.lost.since_ms.get(agent_id)
    if since_ms is None:
        return None
    unreachable_at_ms = state.agents.lost_at_ms.get(agent_id, since_ms)
    offset_ms = state.clock_offset_ms + state.uncounted_ms
    is_confirmed = agent_id in state.agents.confirmed_lost
    held_until_ms: int | None = 0
    if state.registry.has_rules_of_1_2 and not is_confirmed:
        if state.agents.is_held:
            held_until_ms = None
        elif state.agents.recovered_by_ms is not None:
            held_until_ms = state.agents.recovered_by_ms + offset_ms
    return Absence(since_ms + offset_ms, unreachable_at_ms + offset_ms, is_confirmed, held_until_ms)


def _is_alike(stored: Absence | None, current: Absence | None) -> bool:
    if stored is None or current is None:
        return stored is current
    # Listening time drifts against the cluster clock, and that alone is not worth a write.
    is_same_absence = abs(stored.since_ms - current.since_ms) <= RECORD_AFTER_MS
    is_same_hold = (stored.held_until_ms is None) == (current.held_until_ms is None)
    return is_same_absence and is_same_hold and stored.is_confirmed == current.is_confirmed


def resume_absences(state: LeaderState, waiting_agents: int, now_ms: int) -> None:
    """Give every agent its deadlines. None has registered with this new leader yet."""
    agents = state.agents
    lost = state.jobs.lost
    records = state.registry.agents
    # Waiting agents need no allowance: the clock stands still until they have had their turn.
    connected_ms = now_ms + MS_PER_AGENT * max(0, len(records) - waiting_agents)
    agents.grace_until_ms = connected_ms + TAKEOVER_GRACE_MS
    # An agent that has died with the former leader was last heard about one ping ago.
    since_ms = connected_ms - state.settings.agent_ping_ms
    lost_at_ms = connected_ms + state.settings.agent_reregister_timeout_ms
    lost.since_ms = dict.fromkeys(records, since_ms)
    agents.lost_at_ms = dict.fromkeys(records, lost_at_ms)
    if records:
        record_at_ms = connected_ms + RECORD_AFTER_MS
        agents.unrecorded = dict.fromkeys(records, record_at_ms)
        state.schedule_by(PeriodicTask.RECORD_ABSENCES, record_at_ms, now_ms)
    for agent_id, agent in records.items():
        if agent.absence is None:
            continue
        _resume_hold(state, agent.absence, connected_ms)
        # The upper bounds matter if a leader before release 1.2 had a clock that was ahead.
        stored_since_ms = agent.absence.since_ms - state.clock_offset_ms
        lost.since_ms[agent_id] = min(stored_since_ms, now_ms + RESTART_GRACE_MS)
        stored_due_ms = agent.absence.unreachable_at_ms - state.clock_offset_ms
        agents.lost_at_ms[agent_id] = min(max(stored_due_ms, agents.grace_until_ms), lost_at_ms)
        if agent.absence.is_confirmed:
            agents.confirmed_lost.add(agent_id)


def _resume_hold(state: LeaderState, absence: Absence, connected_ms: int) -> None:
    """Give the agents that the brake has held the rest of their time to return."""
    agents = state.agents
    if absence.held_until_ms is None:
        agents.is_held = True
        agents.grace_until_ms = connected_ms + RECOVERY_MS
    elif absence.held_until_ms:
        held_until_ms = absence.held_until_ms - state.clock_offset_ms
        agents.grace_until_ms = max(agents.grace_until_ms, held_until_ms)
