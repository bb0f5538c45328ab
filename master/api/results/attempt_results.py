"""Finds the attempt that a request for output names, and checks the permission to read it."""

from msgspec import Struct

from trimast.auth.access_log import record_read, record_refused
from trimast.auth.principal import current_principal
from trimast.master.api.errors import ApiError
from trimast.master.api.jobs.routes import find_with_attempts, parse_number
from trimast.master.api.router import Call
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.views.jobs.attempts import OutputLocation, locate_attempt
from trimast.model.access import Verb
from trimast.model.ids import TaskId
from trimast.model.jobs.info import JOBS, InstanceId


class LocatedAttempt(Struct, frozen=True):
    """An attempt of one instance, and where its output is."""

    job: JobRecord
    location: OutputLocation

    @property
    def task_id(self) -> str:
        return f"{self.job.info.name}.{self.location.numbers[0]}.{self.location.attempt}"

    @property
    def is_deciding(self) -> bool:
        return self.location.state in ("done", "failed")


def find_instance(call: Call, name: str, number: str, attempt: int | None) -> LocatedAttempt:
    """Return an attempt whose output the caller may read, or raise ApiError."""
    job = find_with_attempts(call, name)
    instance = f"{job.info.name}.{parse_number(job, number)}"
    check_may_read(job, f"the output of {instance}")
    location = locate_attempt(call.registry, job, int(number), attempt)
    if location is None and attempt is None:
        raise ApiError(404, f"{instance} has not started; see: trimast explain {job.info.name}")
    if location is None:
        remedy = f"see: trimast job attempts {instance}"
        raise ApiError(404, f"there is no record of attempt {attempt} of {instance}; {remedy}")
    return LocatedAttempt(job, location)


def find_task(
    call: Call, agent_id: str, framework_id: str, task_id: str, fence: int
) -> LocatedAttempt | None:
    """Return the attempt that a launch was, if the masters have its record."""
    try:
        named = InstanceId.parse(TaskId(task_id))
    except ValueError:
        return None
    if framework_id != JOBS:
        return None
    job = call.registry.jobs.find(named.job)
    # An earlier job with the same name has lower fences.
    if job is None or 0 < fence < job.index or not 0 <= named.number < job.next:
        return None
    location = locate_attempt(call.registry, job, named.number, named.attempt)
    if not location or agent_id not in (location.ran_on, location.agent_id):
        return None
    return LocatedAttempt(job, location)


def check_may_read(job: JobRecord, what: str) -> None:
    """Raise ApiError unless the caller may read the output of this job."""
    if refusal := current_principal().validate_permission(Verb.LOGS, job.owner):
        record_refused(f"read {what}", refusal)
        raise ApiError(403, refusal)
    record_read(what, job.owner)
