"""Translates between the names that a caller uses and the keys of jobs."""

from itertools import islice
from typing import Final

from msgspec.structs import replace

from trimast.auth.principal import current_user
from trimast.master.api.errors import ApiError
from trimast.master.api.router import Call
from trimast.master.registry.jobs.names import find_named, list_namesakes, refer_to
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JobName
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.names import LAST, name_of
from trimast.net.errors import ErrorReason

_SUGGESTED_JOBS_MAX: Final = 1_000
_NAMESAKES_SHOWN: Final = 3


def find_job(call: Call, name: str) -> JobRecord:
    """Return the job that the caller means. Raises ApiError."""
    job = look_up(call, name)
    if job is not None:
        return job
    if name == LAST:
        raise ApiError(404, f"`{LAST}` is your newest job, but you have none; see: trimast jobs")
    advice = _suggest_name(call, name) or "see: trimast jobs --completed"
    raise ApiError(404, f"there is no job {name:.250}; {advice}", reason=ErrorReason.JOB_UNKNOWN)


def look_up(call: Call, name: str) -> JobRecord | None:
    """Return the job that the caller means, or None. `last` is never a run of a cron job."""
    user = call.user
    if name != LAST:
        return find_named(call.registry, user, name)
    newest_first = reversed(call.registry.jobs.records.values())
    return next((job for job in newest_first if job.user == user and not job.is_run), None)


def show_name(registry: RegistryState, key: str) -> str:
    """Return the name by which the caller knows the job with this key."""
    job = registry.jobs.find(JobName(key))
    if job is None:
        return name_of(key)
    return refer_to(registry, registry.owner_name(current_user()), job)


def bind_names(call: Call, info: JobInfo, key: JobName) -> JobInfo:
    """Return a submitted job with its key, and with those of its dependencies.

    Raises:
        ApiError: A dependency is unknown.
    """
    keys = _find_removed_dependencies(call.registry, key)
    policy = info.policy
    for name in (dependency.job for dependency in policy.after):
        if other := find_named(call.registry, call.user, name):
            keys[name] = other.info.name
        elif name not in keys:
            field = "input_from" if name in policy.input_from else "after"
            error = f"{field}: there is no job {name:.250}"
            if advice := _suggest_name(call, name):
                error += f"; {advice}"
            raise ApiError(400, error)
    return replace(info, name=key).with_policy(
        after=tuple(replace(dependency, job=keys[dependency.job]) for dependency in policy.after),
        input_from=tuple(dict.fromkeys(keys[name] for name in policy.input_from)),
    )


def _find_removed_dependencies(registry: RegistryState, key: JobName) -> dict[str, JobName]:
    """Return their keys by name. A job can be submitted again after its dependencies are gone."""
    known = registry.jobs.records.get(key)
    if known is None:
        return {}
    keys = (dependency.job for dependency in known.info.policy.after)
    return {name_of(other): other for other in keys if registry.jobs.find(other) is None}


def _suggest_name(call: Call, name: str) -> str | None:
    """Recognize Slurm's JOB_INDEX, a name without its random suffix, and the jobs of others."""
    stem, _, index = name.rpartition("_")
    array = look_up(call, stem)
    if array is not None and index.isdecimal():
        items = array.info.run.items
        if not items or index in items:
            number = items.index(index) if items else index
            shown = show_name(call.registry, array.info.name)
            return f"the instance with the index {index:.20} is {shown}.{number}"
    user = call.user
    jobs = call.registry.jobs
    recent = islice(reversed(jobs.records.values()), _SUGGESTED_JOBS_MAX)
    similar = (job for job in recent if job.user == user and job.info.name.startswith(f"{name}-"))
    candidates = [*islice(similar, 1), *list_namesakes(jobs, name.rpartition("/")[2])]
    names = [refer_to(call.registry, user, job) for job in candidates[:_NAMESAKES_SHOWN]]
    return f"did you mean {' or '.join(names)}?" if names else None
