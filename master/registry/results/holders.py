"""Records which agents hold the results of a job, and whether an agent may leave without them.

See docs/decisions/0193-results-have-two-holders.md.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from trimast.master.registry.command import Command, Commit
from trimast.master.registry.jobs.attempts import Attempt
from trimast.master.registry.jobs.checkpoint_table import Group, Holders
from trimast.master.registry.jobs.command import weight_of
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId, JobName
from trimast.model.refusal import RefusalReason
from trimast.model.releases import FeatureGate

HOLDERS_MAX: Final = 3

Results = tuple[tuple[int, int], ...]
"""The number and the deciding attempt of each of some instances."""


class RecordCopies(Command):
    """Records the outcome of an order to copy results.

    Attributes:
        job_index: The log index of the job, since a later job may have its name.
        copied: The results of which the agent now has a verified and durable copy.
        empty: The results without a file or any output, which need no holder.
        expired: Those of a finished job that the source has deleted, by limits that applied then.
    """

    SINCE = FeatureGate.KEEP_RESULTS

    agent_id: AgentId
    source: AgentId
    job: JobName
    job_index: int
    copied: Results
    empty: Results = ()
    expired: Results = ()

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        job = state.jobs.find(self.job)
        if job is None or job.index != self.job_index:
            return refused(RefusalReason.JOB_UNKNOWN, f"there is no job {self.job}")
        table = state.jobs.attempts
        for attempt in select_held(state, self.job, self.copied):
            holders = add_holder(state, attempt.holders, self.agent_id)
            table.set_holders(self.job, attempt, holders)
        for attempt in select_held(state, self.job, self.empty):
            table.set_holders(self.job, attempt, ())
        for attempt in select_held(state, self.job, self.expired):
            others = tuple(holder for holder in attempt.holders if holder != self.source)
            table.add(self.job, replace(attempt, changed_holders=others, is_lost=not others))
        if job.awaits_copies and not table.has_single_copies(self.job):
            state.jobs.put(replace(job, awaits_copies=False), commit.at_ms)
        return APPLIED

    def __str__(self) -> str:
        return f"{len(self.copied)} results of job {self.job} are copied to {self.agent_id}"

    @property
    def weight(self) -> int:
        return weight_of(len(self.copied) + len(self.empty) + len(self.expired))


class EndWithoutCopies(Command):
    """Lets a job finish, although no second agent can take some of its results now.

    Attributes:
        done: The successes that the leader has seen. A later one may still get its copy.
    """

    SINCE = FeatureGate.KEEP_RESULTS

    job: JobName
    job_index: int
    done: int

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        job = state.jobs.records.get(self.job)
        is_same = job is not None and (job.index, job.done) == (self.job_index, self.done)
        if job is None or not is_same or not state.jobs.is_copying(job):
            return refused(RefusalReason.NOTHING_TO_DO, f"{self.job} has changed meanwhile")
        state.jobs.put(replace(job, awaits_copies=False), commit.at_ms)
        return APPLIED

    def __str__(self) -> str:
        return f"finish job {self.job} with a single copy of results"


def select_held(state: RegistryState, name: JobName, results: Results) -> Iterator[Attempt]:
    """Yield the records of these results, unless they are lost or another attempt has followed."""
    records = state.jobs.attempts.of(name)
    for number, attempt in results:
        latest = records.latest(number)
        if latest is not None and latest.attempt == attempt and latest.is_only_on_agents:
            yield latest


def add_holder(state: RegistryState, holders: Holders, added: AgentId) -> Holders:
    """Return the holders with a new one. Absent agents may return, so they stay while they fit."""
    others = [holder for holder in holders if holder != added and holder in state.agents]
    if len(others) >= HOLDERS_MAX:
        others.remove(min(others, key=lambda holder: state.agents[holder].is_reachable))
    return (*others, added)


def has_other_holder(state: RegistryState, holders: Holders, agent_id: AgentId) -> bool:
    """Return whether another of the holders is neither absent nor about to leave."""
    others = (state.agents.get(holder) for holder in holders if holder != agent_id)
    return any(agent is not None and agent.rules.accepts_tasks for agent in others)


def is_dependable(state: RegistryState, agent_id: AgentId) -> bool:
    """Return whether a holder stays, responds, and has verified its disk since its last boot."""
    agent = state.agents.get(agent_id)
    if agent is None or not agent.rules.accepts_tasks:
        return False
    return agent.absence is None and not agent.is_audit_due


def order_for_reading(state: RegistryState, holders: Holders) -> Holders:
    """Return the holders with those first that are most likely to respond."""

    def rank(agent_id: AgentId) -> tuple[bool, bool, bool]:
        agent = state.agents.get(agent_id)
        if agent is None:
            return True, True, True
        return False, not agent.is_reachable, agent.absence is not None

    return tuple(sorted(holders, key=rank))


def list_groups_on(state: RegistryState, agent_id: AgentId) -> Iterator[tuple[Group, int]]:
    """Yield the groups of results that an agent holds, each with its size."""
    for name, groups in state.jobs.attempts.unstored.items():
        for holders, count in groups.items():
            if agent_id in holders and _is_batch_job(state.jobs.find(name)):
                yield Group(name, holders), count


def count_results_only_on(state: RegistryState, agent_id: AgentId) -> dict[JobName, int]:
    """Return how many results of each job depend on this agent."""
    counts = Counter[JobName]()
    for group, count in list_groups_on(state, agent_id):
        if not has_other_holder(state, group.holders, agent_id):
            counts[group.job] += count
    return dict(counts)


def _is_batch_job(job: JobRecord | None) -> bool:
    return job is not None and not job.info.policy.is_service
