"""Handles agents that disconnect, become unreachable, or are removed by an operator.

Their tasks are not abandoned: they are UNREACHABLE until the agent returns.
"""

from collections import deque
from itertools import islice
from typing import Final

from trimast.master.leader.agents import brake
from trimast.master.leader.agents.absences import (
    RESTART_GRACE_MS,
    note_absence_changed,
    note_all_absences_changed,
)
from trimast.master.leader.agents.capacity import record_broken_gpus, record_link
from trimast.master.leader.agents.missing_tasks import report_task_removed
from trimast.master.leader.effects import (
    AnnounceAgentFailure,
    CloseAgentLink,
    LeaderEffect,
    LogAgentLoss,
    RespondToOperator,
    SendOrder,
    propose,
)
from trimast.master.leader.events import AgentDisconnected, CommandDecided
from trimast.master.leader.frameworks.offers import withdraw_offers_of_agent
from trimast.master.leader.frameworks.status_updates import announce_tasks
from trimast.master.leader.jobs.ready_agents import update_agent_index
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.presence import AgentLink
from trimast.master.leader.state import LeaderState
from trimast.master.registry.agents import MarkAgentUnreachable, RemoveAgent
from trimast.master.registry.outcome import Outcome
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


def on_pong_received(state: LeaderState, event: Pong, now_ms: int) -> list[LeaderEffect]:
    link = state.agents.links.get(event.link_id)
    if link is None:
        return []
    link.last_message_ms = now_ms
    link.samples = {sample.task_id: sample for sample in event.samples}
    if event.machine is not None:
        link.machine = event.machine
    if link.is_shrunk and not state.registry.has_inherited_tasks(link.agent_id):
        return [CloseAgentLink(link.link_id, f"{link.agent_id} can now register its new size")]
    return record_broken_gpus(state, link, now_ms) + record_link(state, link, now_ms)


def on_agent_disconnected(
    state: LeaderState, event: AgentDisconnected, now_ms: int
) -> list[LeaderEffect]:
    link = state.agents.links.get(event.link_id)
    if link is None:
        return []
    effects = disconnect(state, link, "its connection was closed", now_ms)
    # Otherwise one later iteration would do this for all agents behind a failed switch.
    update_agent_index(state)
    return effects


def on_goodbye(state: LeaderState, event: Goodbye, now_ms: int) -> list[LeaderEffect]:
    """Disconnect an agent whose tasks are known to keep running, and give it time to return."""
    link = state.agents.links.get(event.link_id)
    if link is None:
        return [CloseAgentLink(event.link_id, "the agent has stopped")]
    # An agent that did not work before gets no more time, or restarts would keep its work forever.
    since_ms = state.listening_ms(now_ms) + RESTART_GRACE_MS
    state.jobs.lost.since_ms.setdefault(link.agent_id, since_ms)
    effects = disconnect(state, link, "it has stopped, and left its tasks running", now_ms)
    return [*effects, CloseAgentLink(link.link_id, f"{link.agent_id} has stopped")]


def drop_unresponsive_links(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Disconnect agents that have not answered a ping within the timeout."""
    agents = state.agents
    listening_ms = state.listening_ms(now_ms)
    timeout_ms = state.settings.pong_timeout_ms(len(state.registry.agents))
    effects: list[LeaderEffect] = []
    for link_id, (pinged_ms, pinged_listening_ms) in list(agents.unanswered.items()):
        link = agents.links.get(link_id)
        if link is None or link.last_message_ms >= pinged_ms:
            del agents.unanswered[link_id]
        elif listening_ms - pinged_listening_ms >= timeout_ms:
            reason = f"no message for {now_ms - link.last_message_ms} ms"
            effects += disconnect(state, link, reason, now_ms)
            effects.append(CloseAgentLink(link.link_id, f"{link.agent_id}: {reason}"))
    state.reschedule(PeriodicTask.DROP_UNRESPONSIVE_AGENTS, now_ms, is_more=False)
    return effects


def mark_lost_agents(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Mark a batch of agents as unreachable.

    Each agent causes one message per framework and one per task, so the batch is limited.
    """
    effects: list[LeaderEffect] = []
    for agent_id in list(islice(state.agents.to_exclude, LOST_AT_ONCE_MAX)):
        exclude_from_shares(state, agent_id)
    messages = 0
    due_ms = now_ms + state.settings.tick_ms
    # If work is left, the next batch follows soon instead of at the next tick.
    if state.agents.to_exclude:
        due_ms = now_ms + MARKED_AGAIN_MS
    brake.extend_stall_hold(state, now_ms)
    is_held = brake.holds_marking(state)
    listening_ms = state.listening_ms(now_ms)
    # Agents that are not marked keep their deadlines, so continue behind those already examined.
    batch_end = state.agents.skipped + EXAMINED_MAX
    batch = list(islice(state.agents.lost_at_ms.items(), state.agents.skipped, batch_end))
    has_more = len(state.agents.lost_at_ms) > batch_end
    skipped = 0
    for agent_id, lost_at_ms in batch:
        if listening_ms < lost_at_ms or brake.holds_stalled(state, agent_id, now_ms):
            skipped += 1
            continue
        task_count = state.registry.number_holding_on(agent_id)
        if task_count and (is_held or not brake.try_to_give_up(state, agent_id, now_ms)):
            skipped += 1
            continue
        messages += task_count + len(state.frameworks.stream_of)
        # The first agent always passes, or one with very many tasks would never be marked.
        if effects and (messages > MARKED_TASKS_MAX or len(effects) >= MARKED_AGENTS_MAX):
            due_ms = now_ms + MARKED_AGAIN_MS
            break
        del state.agents.lost_at_ms[agent_id]
        state.agents.awaited.discard(agent_id)
        if agent_id in state.registry.agents:
            state.agents.marking.add(agent_id)
            effects.append(propose(state, MarkAgentUnreachable(agent_id), now_ms))
    else:
        if has_more:
            state.agents.skipped += skipped
            due_ms = now_ms + MARKED_AGAIN_MS
        else:
            state.agents.skipped = 0  # The pass is complete.
    state.schedule_by(PeriodicTask.MARK_LOST_AGENTS, due_ms, now_ms)
    reports = brake.report_change(state, now_ms)
    if brake.update_hold(state, now_ms):
        note_all_absences_changed(state, now_ms)
    return reports + effects


def dismiss_agent(
    state: LeaderState, agent_id: AgentId, reason: str, now_ms: int
) -> list[LeaderEffect]:
    """Mark an agent whose machine is gone as unreachable at once. If it still runs, reject it."""
    effects: list[LeaderEffect] = []
    if (link := state.agents.link_of.get(agent_id)) is not None:
        effects += disconnect(state, link, reason, now_ms)
        effects.append(SendOrder(link.link_id, AgentRejected(f"{agent_id}: {reason}")))
    state.agents.lost_at_ms.pop(agent_id, None)
    state.agents.awaited.discard(agent_id)
    if agent_id not in state.agents.marking:
        state.agents.marking.add(agent_id)
        effects.append(propose(state, MarkAgentUnreachable(agent_id), now_ms))
    return effects


def on_agent_marked_unreachable(
    state: LeaderState, command: MarkAgentUnreachable, outcome: Outcome, now_ms: int
) -> list[LeaderEffect]:
    agent_id = command.agent_id
    state.agents.marking.discard(agent_id)
    if isinstance(outcome, Refused):
        return []
    effects: list[LeaderEffect] = []
    agent = state.registry.agents.get(agent_id)
    if agent_id not in state.agents.link_of:
        state.jobs.lost.since_ms.setdefault(agent_id, state.listening_ms(now_ms))
    exclude_from_shares(state, agent_id)
    if agent is not None and not agent.has_announced_stop:
        reason = state.agents.stalled.get(agent_id, "it has not reconnected in time")
        effects += _log_loss(state, agent_id, agent.info, reason, is_unreachable=True)
    effects += [
        AnnounceAgentFailure(stream.stream_id, agent_id)
        for stream in state.frameworks.stream_of.values()
    ]
    effects += announce_tasks(
        state,
        agent_id,
        reason=StatusReason.AGENT_REMOVED,
        message="The agent cannot be reached",
        now_ms=now_ms,
        task_state=TaskState.UNREACHABLE,
    )
    if len(state.ledger.accounts) > len(state.registry.agents):
        effects += forget_removed_agents(state, now_ms)
    return effects


def exclude_from_shares(state: LeaderState, agent_id: AgentId) -> None:
    """Exclude the tasks of a lost agent from their roles' shares and quotas.

    Otherwise a role at its limit could not start replacements. Jobs may need those before the
    agent is marked unreachable.
    """
    state.agents.to_exclude.pop(agent_id, None)
    agent = state.registry.agents.get(agent_id)
    if agent is None or state.ledger.accounts[agent_id].lost is not None:
        return
    is_absent = agent_id in state.jobs.lost.since_ms and agent_id not in state.agents.registering
    if is_absent or not agent.is_reachable:
        state.ledger.mark_unreachable(agent_id, state.registry.held_on(agent_id))


def disconnect(state: LeaderState, link: AgentLink, reason: str, now_ms: int) -> list[LeaderEffect]:
    """Drop a link, withdraw its agent's offers, and set when the agent becomes unreachable."""
    # A large cluster pings rarely, so an old last message does not mean that the agent has failed.
    # The timeout counts from the first unanswered ping, or from now if there is none. That time is
    # moved back towards the last message, but by no more than `agent_ping_ms`.
    pinged_ms, since_ms = state.agents.unanswered.pop(link.link_id, (link.last_message_ms, 0))
    if link.last_message_ms >= pinged_ms:
        pinged_ms = now_ms
        since_ms = state.listening_ms(now_ms)
    since_ms -= min(state.settings.agent_ping_ms, pinged_ms - link.last_message_ms)
    lost_at_ms = state.agent_deadline_ms(since_ms, state.settings.agent_timeout_ms)
    if link.is_stopping:
        lost_at_ms = since_ms  # It has said that it will not return.
        reason = "it has stopped, as announced"
    state.agents.disconnect(link.link_id, lost_at_ms)
    note_absence_changed(state, link.agent_id, now_ms)
    state.jobs.lost.since_ms.setdefault(link.agent_id, since_ms)
    state.allocator.remove_agent(link.agent_id)
    loss = _log_loss(state, link.agent_id, link.info, reason)
    return [*loss, *withdraw_offers_of_agent(state, link.agent_id)]


def _log_loss(
    state: LeaderState,
    agent_id: AgentId,
    info: AgentInfo,
    reason: str,
    *,
    is_unreachable: bool = False,
) -> list[LeaderEffect]:
    machine = state.registry.pool_machines.get(agent_id)
    # The loss of a machine that is leaving its pool is expected.
    if machine is not None and machine.stage.is_leaving:
        return []
    tasks = state.registry.number_holding_on(agent_id)
    return [LogAgentLoss(agent_id, info.hostname, tasks, reason, is_unreachable)]


def forget_removed_agents(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Drop the accounts and links of agents that the registry has forgotten.

    An account that is in use stays until the decisions about its last tasks have arrived.
    """
    accounts = state.ledger.accounts
    effects: list[LeaderEffect] = []
    for agent_id in [a for a in accounts if a not in state.registry.agents]:
        if agent_id in state.agents.stalled:  # No other agent is both unreachable and connected.
            link = state.agents.link_of[agent_id]
            effects += disconnect(state, link, "it was removed", now_ms)
            effects.append(CloseAgentLink(link.link_id, f"{agent_id} was removed"))
        if accounts[agent_id].free == accounts[agent_id].total:
            state.ledger.remove_agent(agent_id)
    return effects


# Removes agents that an operator has declared permanently gone.
#
# Their tasks are reported as gone first, so that frameworks and jobs can reschedule them.

REPORTED_MAX: Final = 100
"""The most tasks to report as gone in one event loop iteration."""


def on_agent_removal_decided(
    state: LeaderState, command: RemoveAgent, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    continue_removal(state, command.agent_id, now_ms)
    effects = forget_removed_agents(state, now_ms)
    if event.correlation_id:
        effects.append(RespondToOperator(event.correlation_id, event.outcome, event.index))
    return effects


def continue_removal(state: LeaderState, agent_id: AgentId, now_ms: int) -> None:
    """Queue the tasks of a removed agent, even if an earlier leader began the removal."""
    agent = state.registry.agents.get(agent_id)
    if agent is not None and agent.is_removed:
        tasks = state.registry.tasks_of_agent(agent_id)
        state.removing[agent_id] = deque(task.key for task in tasks if not task.state.is_terminal)
        state.reschedule(PeriodicTask.REMOVE_AGENTS, now_ms, is_more=False)


def remove_agents(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Report a batch of one agent's tasks as gone. After the last, propose its removal again."""
    agent_id = next(iter(state.removing), None)
    if agent_id is None:
        return []
    unreported = state.removing[agent_id]
    keys = [unreported.popleft() for _ in range(min(len(unreported), REPORTED_MAX))]
    tasks = [task for key in keys if (task := state.registry.tasks.get(key)) is not None]
    effects: list[LeaderEffect] = [report_task_removed(state, task, now_ms) for task in tasks]
    if not unreported:
        del state.removing[agent_id]
        effects.append(propose(state, RemoveAgent(agent_id), now_ms))
    state.reschedule(PeriodicTask.REMOVE_AGENTS, now_ms, is_more=True)
    return effects
