"""Resubmission of jobs with a changed specification, and rolling updates of services.

The job record holds the desired version, and each instance holds the version that it runs. The
leader replaces instances of other versions a few at a time. A newer specification therefore takes
effect immediately, regardless of how the previous update went.
"""

from msgspec.structs import replace

from master.registry.command import Commit
from master.registry.jobs.command import JobCommand
from master.registry.jobs.records import JobRecord, StableVersion
from master.registry.jobs.state import JobsState
from master.registry.outcome import APPLIED, Outcome, refused
from master.registry.state import RegistryState
from trimast.model.ids import JobName
from trimast.model.job import JobInfo
from trimast.model.refusal import RefusalReason

_FIXED = {"is_service": "service", "is_gang": "gang", "role": "role", "after": "after"}
"""The attributes that cannot be changed, mapped to their user-facing names."""


def change_job(state: RegistryState, job: JobRecord, info: JobInfo, at_ms: int) -> Outcome:
    error = _validate_change(job, info)
    if error is not None:
        return refused(RefusalReason.JOB_EXISTS, error)
    if job.schedule is not None:
        schedule = job.schedule
        if info.cron != job.info.cron:  # Past times of the new schedule do not count as missed.
            schedule = replace(schedule, last_due_ms=max(schedule.last_due_ms, at_ms))
        state.jobs.put(replace(job, info=info, schedule=schedule), at_ms)
        return APPLIED
    if job.rejected is not None and info.runs_like(job.rejected):
        detail = f"{job.update_error}. Change it, or try it again: trimast job retry {info.name}"
        return refused(RefusalReason.JOB_EXISTS, detail)
    if not info.runs_like(job.info):
        version = job.newest_version + 1
        good = job.good if job.is_updating else StableVersion(job.version, job.info)
        job = replace(job, version=version, newest_version=version, good=good, is_updating=True)
        _reset_backoff(state.jobs, job)
    state.jobs.put(replace(job, info=info, update_error="", rejected=None), at_ms)
    return APPLIED


def retry_update(state: RegistryState, job: JobRecord, at_ms: int) -> Outcome:
    """Retry the specification whose rolling update failed."""
    assert job.rejected is not None
    info = job.info.with_tasks_of(job.rejected)
    return change_job(state, replace(job, rejected=None), info, at_ms)


class FinishUpdate(JobCommand):
    """Finishes the rolling update of a service to this version.

    Attributes:
        error: Why the update failed, or "" if all instances run this version and are healthy.
            After a failure the job rolls back, unless the rollback itself is what failed.
    """

    job: JobName
    version: int
    error: str = ""

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        job = state.jobs.records.get(self.job)
        if job is None or not job.is_updating or job.version != self.version:
            return refused(
                RefusalReason.NOTHING_TO_DO, f"{self.job} has no rolling update to finish"
            )
        if not self.error:
            job = replace(job, is_updating=False, good=None)
        elif job.good is None:
            error = f"{job.update_error or f'version {job.version}'}; {self.error}, too"
            job = replace(job, is_updating=False, update_error=f"{error}: the update has stopped")
        else:
            error = f"version {job.version} has failed: {self.error}"
            good = job.good
            info = job.info.with_tasks_of(good.info)
            job = replace(
                job,
                info=info,
                version=good.number,
                good=None,
                update_error=error,
                rejected=job.info,
            )
            _reset_backoff(state.jobs, job)
        state.jobs.put(job, commit.at_ms)
        return APPLIED

    def __str__(self) -> str:
        return f"end the update of job {self.job} to version {self.version}"


def _validate_change(job: JobRecord, info: JobInfo) -> str | None:
    name = info.name
    if job.cancelled:
        return f"{name} was cancelled; start it again first: trimast job retry {name}"
    hint = "choose a new name, or remove the job: trimast job forget"
    for attribute, field in _FIXED.items():
        if getattr(info, attribute) != getattr(job.info, attribute):
            return f"there is a job {name} with another `{field}`; {hint}"
    if (info.cron is None) != (job.info.cron is None):
        return f"there is a job {name} {'with' if job.info.cron else 'without'} `cron`; {hint}"
    if info.cron is not None:
        return None
    if info.is_gang and info.count != job.info.count:
        return f"there is a gang job {name} with another `count`; {hint}"
    if info.is_service:
        return None
    if not info.runs_like(job.info):
        return f"there is another job {name}, and only services can be updated; {hint}"
    if info.count < job.next:
        return f"count: {job.next} instances of {name} have started already"
    return None


def _reset_backoff(jobs: JobsState, job: JobRecord) -> None:
    """Reset the backoff of all instances, since earlier failures concern another version."""
    name = job.info.name
    for number, instance in list(jobs.instances.get(name, {}).items()):
        if instance.failures:
            fresh = replace(instance, failures=0, forgiven=0, not_before_ms=0)
            jobs.set_instance(name, number, fresh)
