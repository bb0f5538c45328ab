"""Limits on the number of a user's open jobs and on the master memory that they use.

Finished jobs are evicted to make room for new ones, unless they are needed. The leader puts its
settings into the log entry, so that all masters reach the same decision.
"""

from collections.abc import Collection, Iterable
from typing import Final

from trimast.master.registry.results.needs import awaits_retry, is_needed
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JobName
from trimast.model.jobs.info import JobInfo
from trimast.model.releases import FeatureGate
from trimast.model.units import format_mib
from trimast.model.value import Value

KEPT_JOBS_MAX: Final = 250_000
"""The bound on finished jobs, listed or past. Only those that `must_stay` can reach it."""
_NEEDED_JOBS_MAX: Final = 80_000
"""That bound without `FeatureGate.KEEP_RESULTS`."""
PENDING_MANIFESTS_MAX: Final = 40_000


class JobBudget(Value):
    """The limits on jobs that apply to one log entry.

    Attributes:
        user_jobs, user_bytes: The limits for the entry's user.
        jobs, bytes: The limits for all users combined, as far as this user may use them.
    """

    user_jobs: int
    user_bytes: int
    jobs: int
    bytes: int


def validate_budget(
    state: RegistryState, user: str, budget: JobBudget, size: int, *, is_new: bool = True
) -> str | None:
    """Return an error if the user may not add a job of `size` bytes, or None.

    Memory that evicting finished jobs would release counts as available.

    Args:
        is_new: False for a new version of an existing job.
    """
    jobs = state.jobs
    open_jobs = jobs.open_of[user]
    all_open = sum(jobs.open_of.values())
    if is_new and open_jobs >= budget.user_jobs:
        # The limit of an operator is that of the cluster.
        setting = "--jobs-max" if budget.user_jobs == budget.jobs else "--user-jobs-max"
        return _describe_limit(state, user, budget.user_jobs, setting)
    if is_new and all_open >= budget.jobs:
        return _describe_limit(state, "the cluster", budget.jobs, "--jobs-max")
    taken = jobs.count_bytes(user)
    all_taken = jobs.count_bytes()
    if taken + size <= budget.user_bytes and all_taken + size <= budget.bytes:
        return None
    # Only a job that does not fit pays for this scan of the finished jobs.
    finished = {name: jobs.records[name].owner for name in _select_evictable(state, jobs.finished)}
    counted = "open jobs"
    if len(finished) < len(jobs.finished):
        counted = "open jobs and the needed finished jobs"
    taken -= sum(jobs.sizes[name] for name, owner in finished.items() if owner == user)
    all_taken -= sum(jobs.sizes[name] for name in finished)
    if taken + size > budget.user_bytes:
        used = f"the {counted} of {user} take {format_mib(taken)}"
        return (
            f"{used}, this one {format_mib(size)}, and {format_mib(budget.user_bytes)} are allowed"
        )
    if all_taken + size > budget.bytes:
        used = f"the {counted} of all users take {format_mib(all_taken)}"
        return f"{used}, this one {format_mib(size)}, and {format_mib(budget.bytes)} are allowed"
    return None


def _describe_limit(state: RegistryState, subject: str, limit: int, setting: str) -> str:
    problem = f"{subject} has reached the limit of open jobs ({limit})"
    if state.policy is not None:
        name = setting.removeprefix("--").replace("-", "_")
        return f"{problem}; wait, use job arrays, or have {name} raised with trimast config"
    return f"{problem}; wait, use job arrays, or have an operator raise the masters' {setting}"


def validate_retention(state: RegistryState, user: str, info: JobInfo) -> str | None:
    """Return an error if the masters could not keep what a new job leaves behind, or None.

    As in `FairSlots`, a user must hold less than is free, and so cannot block the other users.
    """
    jobs = state.jobs
    pending = jobs.manifests.weight_of
    if info.run.store and pending[user] >= PENDING_MANIFESTS_MAX - sum(pending.values()):
        return (
            "too many finished jobs wait for their manifests; try again later, and check the "
            "agents' logs for manifest_failed"
        )
    may_keep_machines = not (info.run.store or info.policy.is_service)
    if not (may_keep_machines or info.policy.input_from):
        return None
    kept = jobs.finished_of[user] + len(jobs.past_of.get(user, ()))
    limit = KEPT_JOBS_MAX if state.follows(FeatureGate.KEEP_RESULTS) else _NEEDED_JOBS_MAX
    if kept < limit - len(jobs.finished) - len(jobs.past):
        return None
    return (
        f"the masters keep {kept:,} of your finished jobs, because their results are unfetched or "
        "needed; remove old ones with `trimast job forget --older-than 30d`, submit with "
        "--results URL, or lower the pools' --keep-results"
    )


def make_room(
    state: RegistryState, user: str, budget: JobBudget, size: int, needed: Collection[JobName] = ()
) -> None:
    """Reduce finished jobs to their results until a job of `size` bytes fits.

    The user's own jobs go first, then those of others, each oldest first.

    Args:
        needed: Jobs to keep, because the new one depends on them.
    """
    jobs = state.jobs
    excess = jobs.count_bytes(user) + size - budget.user_bytes
    if excess > 0:
        _retire(state, _select_evictable(state, jobs.finished_by_age(user)), excess, needed)
    excess = jobs.count_bytes() + size - budget.bytes
    if excess > 0:
        _retire(state, _select_evictable(state, jobs.finished_by_age()), excess, needed)


def _select_evictable(state: RegistryState, names: Iterable[JobName]) -> Iterable[JobName]:
    """Yield the jobs that are not needed, and last those among them that await a retry."""
    retryable: list[JobName] = []
    for name in names:
        job = state.jobs.records[name]
        if is_needed(state, job, state.clock_ms):
            continue
        if awaits_retry(job, state.clock_ms):
            retryable.append(name)
        else:
            yield name
    yield from retryable


def _retire(
    state: RegistryState, oldest_first: Iterable[JobName], excess: int, needed: Collection[JobName]
) -> None:
    """Retire jobs until `excess` bytes are free, or none is left."""
    for name in oldest_first:
        if excess <= 0:
            return
        if name not in needed:
            excess -= state.jobs.sizes[name]
            state.jobs.retire(name, keeps_constraints=state.follows(FeatureGate.KEEP_RESULTS))
