"""Commands that record the loss of results, and the end of an audit of an agent's results."""

from msgspec.structs import replace

from trimast.master.registry.command import Command, Commit
from trimast.master.registry.job_commands.submission import select_done
from trimast.master.registry.jobs.command import weight_of
from trimast.master.registry.jobs.lifecycle import reset_gang
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.registry.results.holders import Results
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId, JobName
from trimast.model.refusal import RefusalReason
from trimast.model.releases import FeatureGate


class MarkResultsLost(Command):
    """Records that an agent has lost results.

    If it was their last holder, a job that still runs computes them again.

    Attributes:
        job_index: The log index of the job, since a later job may have its name.
    """

    agent_id: AgentId
    job: JobName
    job_index: int
    lost: Results

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        job = state.jobs.find(self.job)
        if job is None or job.index != self.job_index:
            return refused(RefusalReason.JOB_UNKNOWN, f"there is no job {self.job}")
        records = state.jobs.attempts.of(self.job)
        gone: list[tuple[int, int]] = []
        for number, attempt in self.lost:
            latest = records.latest(number)
            if latest is None or latest.attempt != attempt or self.agent_id not in latest.holders:
                continue
            others = tuple(holder for holder in latest.holders if holder != self.agent_id)
            if others:
                state.jobs.attempts.set_holders(self.job, latest, others)
            else:
                state.jobs.attempts.add(self.job, replace(latest, is_lost=True))
                if latest.is_success:
                    gone.append((number, attempt))
        has_other_holders = not gone and state.follows(FeatureGate.KEEP_RESULTS)
        if can_recompute(state, job) and not has_other_holders:
            repeated = select_done(state.jobs, job, tuple(gone))
            job = replace(
                job,
                again=job.again | repeated,
                done=job.done - repeated.bit_count(),
                first_attempt=job.highest_attempt + 1,
            )
            if job.info.policy.is_gang:
                job = reset_gang(state.jobs, job)
            state.jobs.put(job.without_repeated_calls(), commit.at_ms)
        return APPLIED

    def __str__(self) -> str:
        return f"{len(self.lost)} results of job {self.job} are lost on agent {self.agent_id}"

    @property
    def weight(self) -> int:
        return weight_of(len(self.lost))


def can_recompute(state: RegistryState, job: JobRecord) -> bool:
    """Return whether instances may run again now, without a request of the job's owner."""
    if job.ended_at_ms is not None or job.cancelled or job.info.policy.is_at_most_once:
        return False
    if job.info.policy.is_service:  # It has only logs.
        return False
    if job.info.policy.is_gang:  # It can only start as a whole.
        return state.jobs.is_copying(job) and not job.failed
    return True


class FinishResultAudit(Command):
    """Records that an incarnation of an agent has verified all results that it has inherited."""

    agent_id: AgentId
    incarnation_index: int

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        agent = state.agents.get(self.agent_id)
        if agent is None or agent.incarnation_index != self.incarnation_index:
            return refused(RefusalReason.AGENT_UNKNOWN, f"{self.agent_id} was replaced")
        state.agents[self.agent_id] = replace(agent, is_audit_due=False)
        return APPLIED

    def __str__(self) -> str:
        return f"the results on agent {self.agent_id} are verified"
