"""Translates between the names that a caller uses and the keys of jobs."""

import re
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Final

from msgspec.structs import replace

from trimast.auth.principal import current_user
from trimast.master.api.changes import KeyedLocks
from trimast.master.api.errors import ApiError
from trimast.master.api.router import Call
from trimast.master.registry.jobs.names import choose_key, find_named, list_namesakes, refer_to
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JobName
from trimast.model.jobs.info import Dependency, JobInfo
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


async def wait_for_earlier(
    locks: KeyedLocks, call: Call, job: JobInfo, earlier: list[JobName]
) -> None:
    """Wait for the commits of those earlier jobs of a batch that must precede this one.

    Args:
        earlier: The ascending keys of the jobs that may be uncommitted. It gets that of `job`.
    """
    for name in _list_dependency_names(job):
        await locks.wait_for(name)
    # The queue orders the jobs of one log entry by their keys.
    key = choose_key(call.registry, call.user, job)
    while earlier and earlier[-1] > key:
        await locks.wait_for(name_of(earlier.pop()))
    earlier.append(key)


def _list_dependency_names(info: JobInfo) -> Iterator[str]:
    """Yield the bare names of all jobs that the dependencies of a submitted job may mean."""
    for use in info.run.options.uses:
        yield use.name.rpartition("/")[2]
    for dependency in info.policy.after:
        name = name_of(dependency.job.rpartition("/")[2])
        yield name
        yield name.rpartition("_")[0]  # See `_find_by_array_index`.


def bind_names(call: Call, info: JobInfo, key: JobName) -> JobInfo:
    """Return a submitted job with its key, and with those of its dependencies.

    Raises:
        ApiError: A dependency is unknown.
    """
    removed_keys = _find_removed_dependencies(call.registry, key)
    policy = info.policy
    after: list[Dependency] = []
    input_from: dict[JobName, None] = {}
    for dependency in policy.after:
        field = "input_from" if dependency.job in policy.input_from else "after"
        bound = _bind_dependency(call, dependency, field, removed_keys)
        after.append(bound)
        if field == "input_from":
            input_from[bound.job] = None
    if len(set(map(name_of, input_from))) < len(input_from):
        raise ApiError(400, "input_from: two jobs of one name would share a directory; name one")
    return replace(info, name=key).with_policy(after=tuple(after), input_from=tuple(input_from))


def _bind_dependency(
    call: Call, dependency: Dependency, field: str, removed_keys: Mapping[str, JobName]
) -> Dependency:
    """Return a dependency with the key of its job. Raises ApiError."""
    name = dependency.job
    number = dependency.number
    other = find_named(call.registry, call.user, name)
    if other is None and name in removed_keys:
        return replace(dependency, job=removed_keys[name])
    if other is None and field == "after" and number is None:
        other, number = _find_by_array_index(call, name) or (None, None)
    if other is None:
        raise ApiError(400, f"{field}: {_describe_unknown(call, name, field)}")
    if number is not None and number >= other.info.count:
        last = other.info.count - 1
        raise ApiError(400, f"after: there is no {dependency}; the last instance is {last}")
    if number is not None and other.info.policy.is_gang:
        raise ApiError(400, f"after: {dependency} is a member of a gang; name the whole job")
    return replace(dependency, job=other.info.name, number=number)


def _describe_unknown(call: Call, name: str, field: str) -> str:
    """Return why no job has the name of a dependency, with advice that suits the field."""
    instance = re.fullmatch("(.+)[._]([0-9]{1,9})", name)
    if instance and (array := look_up(call, instance[1])):
        whole = show_name(call.registry, array.info.name)
        if field == "input_from":
            return f"{name} is one instance; name the whole job, {whole}"
        if _find_by_array_index(call, name) is None:
            return f"there is no job {name}; {whole} has no index {instance[2]}"
    error = f"there is no job {name:.250}"
    advice = _suggest_name(call, name)
    return f"{error}; {advice}" if advice else error


def _find_removed_dependencies(registry: RegistryState, key: JobName) -> dict[str, JobName]:
    """Return their keys by name. A job can be submitted again after its dependencies are gone."""
    known = registry.jobs.records.get(key)
    if known is None:
        return {}
    keys = (dependency.job for dependency in known.info.policy.after)
    return {name_of(other): other for other in keys if registry.jobs.find(other) is None}


def _find_by_array_index(call: Call, name: str) -> tuple[JobRecord, int] | None:
    """Return the job and the number of the instance that Slurm calls JOB_INDEX, or None."""
    stem, _, index = name.rpartition("_")
    array = look_up(call, stem)
    if array is None or not re.fullmatch("[0-9]{1,9}", index):
        return None
    items = array.info.run.items
    if not items:
        return array, int(index)
    return (array, items.index(index)) if index in items else None


def _suggest_name(call: Call, name: str) -> str | None:
    """Recognize Slurm's JOB_INDEX, a name without its random suffix, and the jobs of others."""
    if found := _find_by_array_index(call, name):
        array, number = found
        return f"that instance is {show_name(call.registry, array.info.name)}.{number}"
    user = call.user
    jobs = call.registry.jobs
    recent = islice(reversed(jobs.records.values()), _SUGGESTED_JOBS_MAX)
    similar = (job for job in recent if job.user == user and job.info.name.startswith(f"{name}-"))
    candidates = [*islice(similar, 1), *list_namesakes(jobs, name.rpartition("/")[2])]
    names = [refer_to(call.registry, user, job) for job in candidates[:_NAMESAKES_SHOWN]]
    return f"did you mean {' or '.join(names)}?" if names else None
