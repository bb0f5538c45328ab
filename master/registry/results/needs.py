"""Decides whether the results of a job are still needed, so that it must not be evicted."""

from typing import Final

from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.jobs.checkpoint_table import Holders
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.pool_records import PoolMachine
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JobName
from trimast.model.releases import FeatureGate

RETRY_WINDOW_MS: Final = 7 * 24 * 3_600_000


def awaits_retry(job: JobRecord, at_ms: ClusterMs) -> bool:
    """Return whether a finished job and its files are kept for a retry, while there is room.

    This includes the jobs that the retry of a dependency would revive, and the cancelled ones that
    may have checkpoints.
    """
    has_failure = job.failed or job.is_cancelled_by_dependency
    may_resume = job.info.run.checkpoint and job.next > 0 and (job.cancelled or job.withdrawn)
    if job.info.policy.is_service or not (has_failure or may_resume):
        return False
    return at_ms < job.ended_clock_ms + RETRY_WINDOW_MS


def keeps_machine(
    state: RegistryState, job: JobRecord, machine: PoolMachine, at_ms: ClusterMs
) -> bool:
    """Return whether a pool must keep a machine that has the only copy of results of this job."""
    if job.ended_at_ms is None or job.info.name in state.jobs.readers:
        return True
    return at_ms < job.ended_clock_ms + state.pools[machine.pool].info.keep_results_ms


def is_needed(state: RegistryState, job: JobRecord, at_ms: ClusterMs) -> bool:
    """Return whether an unfinished job reads this one, or a pool keeps a machine for it."""
    name = job.info.name
    if job.info.policy.is_service:
        return False
    if name in state.jobs.readers:
        return True
    if not state.pool_machines:
        return False
    groups = state.jobs.attempts.unstored.get(name, ())
    agents = (agent for holders in groups if _is_only_in_pools(state, holders) for agent in holders)
    machines = filter(None, map(state.pool_machines.get, agents))
    present = (machine for machine in machines if not machine.stage.is_leaving)
    return any(keeps_machine(state, job, machine, at_ms) for machine in present)


def _is_only_in_pools(state: RegistryState, holders: Holders) -> bool:
    return all(holder in state.pool_machines for holder in holders if holder in state.agents)


def is_unfetched(state: RegistryState, job: JobRecord, at_ms: ClusterMs) -> bool:
    """Return whether only agents have results of a job, and must keep them for its owner."""
    if job.is_fetched or not job.has_results:
        return False
    if job.ended_at_ms is None:
        return True
    if not job.done and state.follows(FeatureGate.COPY_LAST_ATTEMPTS):
        return False  # Its holders have only logs.
    if state.agents.keys().isdisjoint(state.jobs.attempts.list_holders(job.info.name)):
        return False
    chosen = {} if state.policy is None else dict(state.policy.values)
    retention_ms = chosen.get("history_retention_ms")
    return not isinstance(retention_ms, int) or at_ms < job.ended_clock_ms + retention_ms


def must_stay(state: RegistryState, job: JobRecord, at_ms: ClusterMs) -> bool:
    """Return whether the masters must keep at least the record of a finished job in `past`."""
    if is_needed(state, job, at_ms):
        return True
    return state.follows(FeatureGate.KEEP_RESULTS) and is_unfetched(state, job, at_ms)


def needs_results(state: RegistryState, job: JobRecord) -> bool:
    """Return whether the results of a job must stay."""
    return job.info.name in state.jobs.readers or is_unfetched(state, job, state.clock_ms)


def is_copied(state: RegistryState, job: JobRecord) -> bool:
    """Return whether the last attempts of a job get a second holder."""
    if job.has_results:
        return True
    is_batch = not (job.info.policy.is_service or job.has_only_logs)
    return is_batch and state.follows(FeatureGate.COPY_LAST_ATTEMPTS)


def wants_copies(state: RegistryState, job: JobRecord) -> bool:
    """Return whether the files of a job need two holders now. Logs do until they may expire."""
    if needs_results(state, job):
        return True
    if job.info.policy.is_service:
        return job.ended_at_ms is None and state.follows(FeatureGate.COPY_LAST_ATTEMPTS)
    if job.is_fetched or not is_copied(state, job) or (job.has_results and job.done):
        return False
    return job.ended_at_ms is None or state.clock_ms < job.ended_clock_ms + RETRY_WINDOW_MS


def keeps_results_of(state: RegistryState, name: JobName, fence: int) -> bool:
    """Return whether an agent must keep the results of a launch."""
    if state.restore.is_held or state.restore.lacks(fence):
        return True
    job = state.jobs.find(name)
    return job is not None and job.index < fence and needs_results(state, job)


def find_reader(state: RegistryState, job: JobRecord) -> JobName | None:
    """Return an unfinished job that would fail if a user removed this one, or None.

    A cron job does not count, because each run reads the job that has the name at that time.
    """
    readers = (state.jobs.records[name] for name in state.jobs.readers.get(job.info.name, ()))
    dependents = (reader for reader in readers if reader.index >= job.index)
    # A snapshot does not keep the order of the readers.
    return min((reader.info.name for reader in dependents if reader.schedule is None), default=None)
