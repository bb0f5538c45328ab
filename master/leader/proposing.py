"""Wraps a command in an entry of the log, with the leader's epoch and time."""

from master.leader.effects import Propose
from master.leader.state import LeaderState
from master.registry.command import Command, Entry
from master.registry.jobs.budget import JobBudget


def propose(
    state: LeaderState,
    command: Command,
    now_ms: int,
    correlation_id: int = 0,
    by: str = "",
    *,
    is_enrolled: bool = False,
    budget: JobBudget | None = None,
) -> Propose:
    """Return the effect that proposes a command.

    Args:
        by: The user who requested the command.
        is_enrolled, budget: See `Entry`.
    """
    entry = Entry(state.epoch, state.wall_ms(now_ms), command, by, is_enrolled, budget)
    return Propose(entry, correlation_id)
