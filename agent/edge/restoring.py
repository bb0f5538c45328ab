"""Restores the state of the agent's core from the work directory."""

from collections.abc import Iterable

from agent.config import CLEANUP, AgentConfig
from agent.edge.agent_info import build_agent_info
from agent.edge.agent_rules import rules_of
from agent.edge.checkpoint_files import read_journal
from agent.edge.work_dir import WorkDir
from agent.effects import AgentEffect
from agent.giving_up import give_up
from agent.reconfiguring import Reconfiguration, describe, forbidden_changes
from agent.recovering import recover
from agent.state import AgentState, Stamps
from trimast.model.ids import LaunchId


class Reconfigured(Exception):
    """The settings have changed in a way that running tasks do not allow."""

    def __init__(self, changes: str) -> None:
        super().__init__(
            f"the settings have changed while tasks run: {changes}. The tasks keep running. Start"
            " the agent with the former settings or with --reconfiguration any, or end the tasks"
            " with --recover cleanup"
        )


def restore(
    config: AgentConfig, work_dir: WorkDir, failed: Iterable[LaunchId], stamps: Stamps
) -> tuple[AgentState, list[AgentEffect]]:
    """Restore the core's state from the journal.

    Args:
        failed: The tasks that crashed the core before the restart.

    Returns:
        The state, and the first effects to perform.

    Raises CheckpointsUnusable, Reconfigured, OSError.
    """
    records = read_journal(work_dir.journal)
    state, found = recover(records, rules_of(config), build_agent_info(config, work_dir))
    allowed = Reconfiguration.ANY if config.recover == CLEANUP else config.reconfiguration
    changes = forbidden_changes(state, Reconfiguration(allowed))
    if changes:
        raise Reconfigured(changes)
    return state, [*describe(state), *give_up(state, failed, found, stamps)]
