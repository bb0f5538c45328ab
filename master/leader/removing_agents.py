"""Removes agents that an operator has declared permanently gone.

Their tasks are reported as gone first, so that frameworks and jobs can reschedule them.
"""

from collections import deque
from typing import Final

from master.leader.agent_loss import forget_accounts
from master.leader.chore import Chore
from master.leader.effects import AnswerOperator, LeaderEffect
from master.leader.events import CommandDecided
from master.leader.missing_tasks import report_task_removed
from master.leader.proposing import propose
from master.leader.state import LeaderState
from master.registry.agents import RemoveAgent
from trimast.model.ids import AgentId

REPORTED_MAX: Final = 100
"""The most tasks to report as gone in one event loop iteration."""


def on_agent_removal_decided(
    state: LeaderState, command: RemoveAgent, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    continue_removal(state, command.agent_id, now_ms)
    forget_accounts(state)
    if not event.correlation_id:
        return []
    return [AnswerOperator(event.correlation_id, event.outcome, event.index)]


def continue_removal(state: LeaderState, agent_id: AgentId, now_ms: int) -> None:
    """Queue the tasks of a removed agent, even if an earlier leader began the removal."""
    agent = state.registry.agents.get(agent_id)
    if agent is not None and agent.is_removed:
        tasks = state.registry.tasks_of_agent(agent_id)
        state.removing[agent_id] = deque(task.key for task in tasks if not task.state.is_terminal)
        state.reschedule(Chore.REMOVE_AGENTS, now_ms, is_more=False)


def remove_agents(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Report a batch of one agent's tasks as gone. After the last, propose its removal again."""
    agent_id = next(iter(state.removing), None)
    if agent_id is None:
        return []
    left = state.removing[agent_id]
    keys = [left.popleft() for _ in range(min(len(left), REPORTED_MAX))]
    tasks = [task for key in keys if (task := state.registry.tasks.get(key)) is not None]
    effects: list[LeaderEffect] = [report_task_removed(state, task, now_ms) for task in tasks]
    if not left:
        del state.removing[agent_id]
        effects.append(propose(state, RemoveAgent(agent_id), now_ms))
    state.reschedule(Chore.REMOVE_AGENTS, now_ms, is_more=True)
    return effects
