"""Handles agents that disconnect, become unreachable, or are removed by an operator.

Their tasks are not abandoned: they are UNREACHABLE until the agent returns.

The tasks then take the state that the agent reports. Jobs do not wait for that: see
`replace_lost_instances`. `dead_agents.py` forgets an agent that stays away, unless it is needed.
"""

from collections import deque
from itertools import islice
from typing import Final

from trimast.master.leader.agents.absences import record_all_outages
from trimast.master.leader.agents.changes import apply_agent_event, exclude_from_shares
from trimast.master.leader.agents.conditions import record_broken_gpus, record_link
from trimast.master.leader.agents.dead_agents import watch_lost_agents
from trimast.master.leader.agents.missing_tasks import report_task_removed
from trimast.master.leader.agents.state import AgentSessions
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import (
    AnnounceAgentFailure,
    CloseAgentLink,
    LeaderEffect,
    LogAgentLoss,
    LogBrake,
    RespondToOperator,
    SendOrder,
    propose,
)
from trimast.master.leader.events import AgentDisconnected, CommandDecided
from trimast.master.leader.frameworks.status_updates import announce_tasks
from trimast.master.leader.liveness.brake import Purpose
from trimast.master.leader.liveness.events import (
    LinkClosed,
    LossConfirmed,
    MarkingDecided,
    MarkingProposed,
)
from trimast.master.leader.liveness.links import AgentLink
from trimast.master.leader.liveness.states import Condition, OutageCause
from trimast.master.leader.liveness.traffic import UnansweredPing
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.registry.cluster.agents import MarkAgentUnreachable, RemoveAgent
from trimast.master.registry.outcome import Outcome
from trimast.master.registry.state import RegistryState
from trimast.model.agent import AgentInfo
from trimast.model.agent_link import AgentRejected, Goodbye, Pong
from trimast.model.ids import AgentId
from trimast.model.refusal import Refused
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

MARKED_TASKS_MAX: Final = 500
MARKED_AGENTS_MAX: Final = 50
LOST_AT_ONCE_MAX: Final = 5
MARKED_AGAIN_MS: Final = 25
"""Limits for marking agents as unreachable. A failed switch may disconnect a thousand agents at
once. These let the leader work through a million tasks in a minute, without missing a heartbeat."""
EXAMINED_MAX: Final = 1_000
"""The most absent agents to examine in one iteration. The brake may hold all agents."""
CONFIRMED_MAX: Final = 100
"""The most outages to update in one iteration after the brake was released."""


def on_pong_received(state: LeaderContext, event: Pong, now_ms: int) -> list[LeaderEffect]:
    link = state.agents.links.get(event.link_id)
    if link is None:
        return []
    link.last_message_ms = now_ms
    link.samples = {sample.task_id: sample for sample in event.samples}
    if event.machine is not None:
        link.machine = event.machine
    is_shrunk = Condition.SHRUNK in state.agents.status(link.agent_id).conditions
    if is_shrunk and not state.registry.has_inherited_tasks(link.agent_id):
        return [CloseAgentLink(link.link_id, f"{link.agent_id} can now register its new size")]
    return record_broken_gpus(state, link, now_ms) + record_link(state, link, now_ms)


def on_agent_disconnected(
    state: AgentSessions, event: AgentDisconnected, now_ms: int
) -> list[LeaderEffect]:
    link = state.agents.links.get(event.link_id)
    if link is None:
        return []
    return disconnect(state, link, "its connection was closed", now_ms)


def on_goodbye(state: AgentSessions, event: Goodbye, now_ms: int) -> list[LeaderEffect]:
    """Disconnect an agent whose tasks are known to keep running, and give it time to return."""
    link = state.agents.links.get(event.link_id)
    if link is None:
        return [CloseAgentLink(event.link_id, "the agent has stopped")]
    link.last_message_ms = now_ms
    reason = "it has stopped, and left its tasks running"
    effects = disconnect(state, link, reason, now_ms, cause=OutageCause.RESTART)
    return [*effects, CloseAgentLink(link.link_id, f"{link.agent_id} has stopped")]


def drop_unresponsive_links(state: AgentSessions, now_ms: int) -> list[LeaderEffect]:
    """Disconnect agents that have not answered a ping within the timeout."""
    unanswered = state.traffic.unanswered
    listening_ms = state.listening_ms(now_ms)
    timeout_ms = state.settings.pong_timeout_ms(len(state.registry.agents))
    effects: list[LeaderEffect] = []
    for link_id, ping in list(unanswered.items()):
        link = state.agents.links[link_id]
        if link.last_message_ms >= ping.sent_ms:
            del unanswered[link_id]
        elif listening_ms - ping.listening_ms >= timeout_ms:
            reason = f"no message for {now_ms - link.last_message_ms} ms"
            effects += disconnect(state, link, reason, now_ms)
            effects.append(CloseAgentLink(link.link_id, f"{link.agent_id}: {reason}"))
    state.reschedule(PeriodicTask.DROP_UNRESPONSIVE_AGENTS, now_ms, is_more=False)
    return effects


def mark_lost_agents(state: AgentSessions, now_ms: int) -> list[LeaderEffect]:
    """Mark a batch of agents as unreachable.

    Each agent causes one message per framework and one per task, so the batch is limited.
    """
    effects = _confirm_losses(state, now_ms)
    for agent_id in list(islice(state.outage_backlog.to_exclude, LOST_AT_ONCE_MAX)):
        exclude_from_shares(state, agent_id)
        if state.jobs.searches.over_quota:
            state.offer_soon((), now_ms)
    messages = 0
    due_ms = now_ms + state.settings.tick_ms
    # If work is left, the next batch follows soon instead of at the next tick.
    if state.outage_backlog.to_exclude or state.brake.to_confirm:
        due_ms = now_ms + MARKED_AGAIN_MS
    reports = _update_brake(state, now_ms)
    listening_ms = state.listening_ms(now_ms)
    # Agents that are not marked keep their deadlines, so continue behind those already examined.
    batch_end = state.outage_backlog.skipped + EXAMINED_MAX
    batch = list(
        islice(state.agents.unreachable_at_ms.items(), state.outage_backlog.skipped, batch_end)
    )
    has_more = len(state.agents.unreachable_at_ms) > batch_end
    skipped = 0
    purpose = Purpose.MARK_UNREACHABLE
    for agent_id, deadline_ms in batch:
        is_overdue = deadline_ms <= listening_ms
        if not is_overdue or not state.brake.may_give_up(agent_id, purpose, listening_ms):
            skipped += 1
            continue
        if agent_id not in state.registry.agents:  # It is new, or about to be forgotten.
            skipped += 1
            continue
        messages += state.registry.number_holding_on(agent_id) + len(state.frameworks.stream_of)
        # The first agent always passes, or one with very many tasks would never be marked.
        if effects and (messages > MARKED_TASKS_MAX or len(effects) >= MARKED_AGENTS_MAX):
            due_ms = now_ms + MARKED_AGAIN_MS
            break
        effects += _propose_marking(state, agent_id, now_ms)
    else:
        if has_more:
            state.outage_backlog.skipped += skipped
            due_ms = now_ms + MARKED_AGAIN_MS
        else:
            state.outage_backlog.skipped = 0  # The pass is complete.
    state.schedule_by(PeriodicTask.MARK_LOST_AGENTS, due_ms, now_ms)
    return reports + effects


def _propose_marking(state: AgentSessions, agent_id: AgentId, now_ms: int) -> list[LeaderEffect]:
    effects = apply_agent_event(state, agent_id, MarkingProposed(), now_ms)
    return [*effects, propose(state, MarkAgentUnreachable(agent_id), now_ms)]


def _update_brake(state: LeaderContext, now_ms: int) -> list[LeaderEffect]:
    was_holding = state.brake.is_holding
    was_reported = state.brake.is_reported
    state.brake.tick(state.listening_ms(now_ms))
    if state.brake.is_holding != was_holding:
        record_all_outages(state, now_ms)
    return _log_brake(state, was_reported=was_reported)


def on_brake_released(state: AgentSessions, now_ms: int) -> list[LeaderEffect]:
    """Give up on all agents that are missing now, because an operator has confirmed their loss."""
    record_all_outages(state, now_ms)
    was_reported = state.brake.is_reported
    state.brake.release(state.listening_ms(now_ms))
    return _confirm_losses(state, now_ms) + _log_brake(state, was_reported=was_reported)


def _confirm_losses(state: AgentSessions, now_ms: int) -> list[LeaderEffect]:
    effects: list[LeaderEffect] = []
    for agent_id in state.brake.take_confirmations(CONFIRMED_MAX):
        effects += apply_agent_event(state, agent_id, LossConfirmed(), now_ms)
    return effects


def _log_brake(state: LeaderContext, *, was_reported: bool) -> list[LeaderEffect]:
    brake = state.brake
    if brake.is_reported == was_reported:
        return []
    return [LogBrake(brake.is_reported, brake.unresponsive_count, state.agents.working_count)]


def dismiss_agent(
    state: AgentSessions, agent_id: AgentId, reason: str, now_ms: int
) -> list[LeaderEffect]:
    """Mark an agent whose machine is gone as unreachable at once. If it still runs, reject it."""
    effects: list[LeaderEffect] = []
    if (link := state.agents.link_of.get(agent_id)) is not None:
        effects += disconnect(state, link, reason, now_ms)
        effects.append(SendOrder(link.link_id, AgentRejected(f"{agent_id}: {reason}")))
    if not state.agents.status(agent_id).is_being_marked:
        effects += _propose_marking(state, agent_id, now_ms)
    return effects


def on_agent_marked_unreachable(
    state: AgentSessions, command: MarkAgentUnreachable, outcome: Outcome, now_ms: int
) -> list[LeaderEffect]:
    agent_id = command.agent_id
    effects = apply_agent_event(state, agent_id, MarkingDecided(), now_ms)
    if isinstance(outcome, Refused):
        return effects
    agent = state.registry.agents.get(agent_id)
    exclude_from_shares(state, agent_id)
    watch_lost_agents(state, now_ms)
    if agent is not None and not agent.has_announced_stop:
        conditions = state.agents.status(agent_id).conditions
        reason = conditions.get(Condition.STALLED, "it has not reconnected in time")
        effects += _log_loss(state.registry, agent_id, agent.info, reason, is_unreachable=True)
    effects += [
        AnnounceAgentFailure(stream.stream_id, agent_id)
        for stream in state.frameworks.stream_of.values()
    ]
    effects += announce_tasks(
        state.frameworks,
        agent_id,
        reason=StatusReason.AGENT_REMOVED,
        message="The agent cannot be reached",
        now_ms=now_ms,
        task_state=TaskState.UNREACHABLE,
    )
    if len(state.ledger.accounts) > len(state.registry.agents):
        effects += forget_removed_agents(state, now_ms)
    return effects


def disconnect(
    state: AgentSessions,
    link: AgentLink,
    reason: str,
    now_ms: int,
    *,
    cause: OutageCause = OutageCause.DISCONNECTION,
) -> list[LeaderEffect]:
    """Drop the link of an agent that has failed or stopped, and log the reason."""
    if Condition.STOPPING in state.agents.status(link.agent_id).conditions:
        reason = "it has stopped, as announced"
    closed = LinkClosed(cause, _measure_unresponsive_ms(state, link, now_ms))
    loss = _log_loss(state.registry, link.agent_id, link.info, reason)
    return loss + apply_agent_event(state, link.agent_id, closed, now_ms)


def _measure_unresponsive_ms(state: LeaderContext, link: AgentLink, now_ms: int) -> int:
    # A large cluster pings rarely, so an old last message does not mean that the agent has failed.
    # The timeout counts from the first unanswered ping, or from now if there is none. That time is
    # moved back towards the last message, but by no more than `agent_ping_ms`.
    listening_ms = state.listening_ms(now_ms)
    ping = state.traffic.find_unanswered(link) or UnansweredPing(now_ms, listening_ms)
    before_ping_ms = min(state.settings.agent_ping_ms, ping.sent_ms - link.last_message_ms)
    return listening_ms - ping.listening_ms + before_ping_ms


def _log_loss(
    registry: RegistryState,
    agent_id: AgentId,
    info: AgentInfo,
    reason: str,
    *,
    is_unreachable: bool = False,
) -> list[LeaderEffect]:
    machine = registry.pool_machines.get(agent_id)
    # The loss of a machine that is leaving its pool is expected.
    if machine is not None and machine.stage.is_leaving:
        return []
    tasks = registry.number_holding_on(agent_id)
    return [LogAgentLoss(agent_id, info.hostname, tasks, reason, is_unreachable)]


def forget_removed_agents(state: AgentSessions, now_ms: int) -> list[LeaderEffect]:
    """Drop the accounts and links of all agents that the registry has deleted."""
    effects: list[LeaderEffect] = []
    for agent_id in [a for a in state.ledger.accounts if a not in state.registry.agents]:
        effects += drop_deleted_agent(state, agent_id, now_ms)
    return effects


def drop_deleted_agent(state: AgentSessions, agent_id: AgentId, now_ms: int) -> list[LeaderEffect]:
    """Drop the account and the link of an agent if the registry has deleted it.

    An account that is in use stays until the decisions about its last tasks have arrived.
    """
    account = state.ledger.accounts.get(agent_id)
    if account is None or agent_id in state.registry.agents:
        return []
    effects: list[LeaderEffect] = []
    # An agent keeps its link if it becomes unreachable in a stall or in its handshake.
    if state.agents.status(agent_id).is_registered or agent_id in state.agents.stalled:
        link = state.agents.link_of[agent_id]
        effects += disconnect(state, link, "it was removed", now_ms)
        effects.append(CloseAgentLink(link.link_id, f"{agent_id} was removed"))
    if account.free == account.total:
        state.ledger.remove_agent(agent_id)
        state.frameworks.idle_executors.pop(agent_id, None)
    return effects


# Removes agents that an operator has declared permanently gone.
#
# Their tasks are reported as gone first, so that frameworks and jobs can reschedule them.

REPORTED_MAX: Final = 100
"""The most tasks to report as gone in one event loop iteration."""


def on_agent_removal_decided(
    state: AgentSessions, command: RemoveAgent, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    continue_removal(state, command.agent_id, now_ms)
    effects = forget_removed_agents(state, now_ms)
    if event.correlation_id:
        effects.append(RespondToOperator(event.correlation_id, event.outcome, event.index))
    return effects


def continue_removal(state: AgentSessions, agent_id: AgentId, now_ms: int) -> None:
    """Queue the tasks of a removed agent, even if an earlier leader began the removal."""
    agent = state.registry.agents.get(agent_id)
    if agent is not None and agent.is_removed:
        tasks = state.registry.tasks_of_agent(agent_id)
        state.removing[agent_id] = deque(task.key for task in tasks if not task.state.is_terminal)
        state.reschedule(PeriodicTask.REMOVE_AGENTS, now_ms, is_more=False)


def remove_agents(state: AgentSessions, now_ms: int) -> list[LeaderEffect]:
    """Report a batch of one agent's tasks as gone. After the last, propose its removal again."""
    agent_id = next(iter(state.removing), None)
    if agent_id is None:
        return []
    unreported = state.removing[agent_id]
    keys = [unreported.popleft() for _ in range(min(len(unreported), REPORTED_MAX))]
    tasks = [task for key in keys if (task := state.registry.tasks.get(key)) is not None]
    message = "An operator has removed the agent"
    effects: list[LeaderEffect] = [
        report_task_removed(state, task, now_ms, message) for task in tasks
    ]
    if not unreported:
        del state.removing[agent_id]
        effects.append(propose(state, RemoveAgent(agent_id), now_ms))
    state.reschedule(PeriodicTask.REMOVE_AGENTS, now_ms, is_more=True)
    return effects
