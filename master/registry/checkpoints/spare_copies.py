"""Lets an agent that lacks space give up its copies of what another agent has too."""

from msgspec.structs import replace

from trimast.master.registry.checkpoints.copies import find_checkpoint, with_copies, without_holders
from trimast.master.registry.checkpoints.rounds import find_current_attempt
from trimast.master.registry.command import Command, Commit
from trimast.master.registry.jobs.checkpoint_table import Holders
from trimast.master.registry.jobs.command import weight_of
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.registry.results.holders import Results, is_dependable, select_held
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JOBS, AgentId, JobName, TaskKey
from trimast.model.jobs.checkpoints import CheckpointId
from trimast.model.jobs.info import task_id_of
from trimast.model.refusal import RefusalReason
from trimast.model.releases import FeatureGate


class GiveUpCopies(Command):
    """Removes an agent from the holders of results and checkpoints, unless it is the last one.

    Both holders may ask at the same time, so only this command decides.

    Attributes:
        job_index: The log index of the job, since a later job may have its name.
        connected: The other agents that the leader has found connected.
    """

    SINCE = FeatureGate.COPIES_YIELD

    agent_id: AgentId
    job: JobName
    job_index: int
    connected: Holders
    results: Results = ()
    checkpoints: tuple[CheckpointId, ...] = ()

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        job = state.jobs.find(self.job)
        if job is None or job.index != self.job_index:
            return refused(RefusalReason.JOB_UNKNOWN, f"there is no job {self.job}")
        for attempt in select_held(state, self.job, self.results):
            if self.agent_id in attempt.holders and self._has_other(state, attempt.holders):
                others = tuple(holder for holder in attempt.holders if holder != self.agent_id)
                state.jobs.attempts.set_holders(self.job, attempt, others)
        for checkpoint_id in self.checkpoints:
            self._give_up_checkpoint(state, checkpoint_id)
        return APPLIED

    def _has_other(self, state: RegistryState, holders: Holders) -> bool:
        others = (holder for holder in holders if holder != self.agent_id)
        return any(holder in self.connected and is_dependable(state, holder) for holder in others)

    def _give_up_checkpoint(self, state: RegistryState, checkpoint_id: CheckpointId) -> None:
        checkpoint = find_checkpoint(state, checkpoint_id)
        if checkpoint is None or self.agent_id not in checkpoint.holders:
            return
        table = state.jobs.checkpoints
        lineage = table.of(self.job, checkpoint_id.number)
        if checkpoint.is_stored or self._has_other(state, checkpoint.holders):
            table.put(with_copies(lineage, without_holders(checkpoint, (self.agent_id,))))
        elif len(checkpoint.holders) == 1 and self._runs_attempt(state, checkpoint_id):
            # The first copy is the directory of the running task.
            rest = tuple(kept for kept in lineage.checkpoints if kept is not checkpoint)
            table.put(replace(lineage, checkpoints=rest))

    def _runs_attempt(self, state: RegistryState, checkpoint_id: CheckpointId) -> bool:
        task_id = task_id_of(self.job, checkpoint_id.number, checkpoint_id.attempt)
        task = state.tasks.get(TaskKey(JOBS, task_id))
        if task is None:
            return False
        plan_id = replace(checkpoint_id, fence=task.fence)
        return find_current_attempt(state, self.agent_id, plan_id) is not None

    def __str__(self) -> str:
        count = len(self.results) + len(self.checkpoints)
        return f"{self.agent_id} gives up {count} copies of job {self.job}"

    @property
    def weight(self) -> int:
        return weight_of(len(self.results) + len(self.checkpoints))
