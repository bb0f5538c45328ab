"""Keeps the addresses of services that were updated or restarted after the restored backup.

The registry lacks their tasks, which run until the hold is released. Their addresses are
replicated, because every master serves discovery from its own registry.
"""

from trimast.master.registry.command import Command, Commit
from trimast.master.registry.jobs.command import weight_of
from trimast.master.registry.jobs.records import Survivor
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId
from trimast.model.refusal import RefusalReason


class RecordSurvivors(Command):
    """Replaces the survivors on one agent."""

    agent_id: AgentId
    survivors: tuple[Survivor, ...]

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        if not state.restore.is_held:
            return refused(RefusalReason.NOTHING_TO_DO, "nothing is held after a restore")
        state.jobs.set_survivors(self.agent_id, self.survivors)
        return APPLIED

    def __str__(self) -> str:
        return f"record {len(self.survivors)} addresses on agent {self.agent_id}"

    @property
    def weight(self) -> int:
        return weight_of(len(self.survivors))
