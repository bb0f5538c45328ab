"""Kills the rest of a task group if one of its tasks fails or is killed.

Once tasks have been delivered to a custom executor, that executor is responsible for them.
"""

from agent.effects import AgentEffect
from agent.state import AgentState, Stamps
from agent.tasks.killing import end_task, grace_of


def end_broken_groups(state: AgentState, stamps: Stamps, now_ms: int) -> list[AgentEffect]:
    """Kill the remaining tasks of broken groups. This is called after every event."""
    effects: list[AgentEffect] = []
    while state.broken_groups:
        name = state.broken_groups.pop()
        rest = [
            task
            for task in state.tasks.values()
            if task.group == name or (task.launched_with == name and not task.is_dispatched)
        ]
        for task in rest:
            if task.is_live and task.kill is None:
                grace_ms = grace_of(state, task)
                effects += end_task(state, task, grace_ms, stamps, now_ms, by_order=True)
    return effects
