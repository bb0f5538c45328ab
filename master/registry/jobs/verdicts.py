"""Records how the rollout of a service has failed."""

from msgspec.structs import replace

from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.stored_sentences import UPDATE_STOPPED, without_update_stopped
from trimast.master.registry.jobs.targets import runs_other_version
from trimast.master.registry.state import RegistryState


def with_update_error(
    state: RegistryState, job: JobRecord, error: str, *, is_stopped: bool
) -> JobRecord:
    """Return the job with the error of its rollout.

    Args:
        is_stopped: Whether the rollout stays where it has failed, instead of rolling back.
    """
    if is_stopped:
        error = f"{error}: {UPDATE_STOPPED}"
    is_final = is_stopped if state.has_rules_of_1_2 else None
    return replace(job, update_error=error, is_update_error_final=is_final)


def without_stopped_rollout(state: RegistryState, job: JobRecord) -> JobRecord:
    """Clear the verdict of a stopped rollout, unless a failed version still runs."""
    if runs_other_version(job, state.jobs.instances.get(job.info.name, {}).values()):
        return job
    if job.rejected is None:
        return replace(job, update_error="")
    if not job.is_update_stopped:
        return job
    # The rest of the error explains why the rejected specification is refused.
    error = without_update_stopped(job.update_error)
    return with_update_error(state, job, error, is_stopped=False)
