"""Applies a submission to a job that exists already, which may begin a rolling update.

The job record holds the desired version, and each instance holds the version that it runs. The
leader replaces instances of other versions a few at a time. A newer specification therefore takes
effect immediately, regardless of how the previous update went.
"""

from msgspec.structs import replace

from trimast.master.registry.job_commands.input_changes import note_if_reopened
from trimast.master.registry.jobs.history import note_submission
from trimast.master.registry.jobs.images import find_pin, pin_update, pinned_image_of
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.version_targets import keep_versions_in_use, must_move_instances
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.registry.state import RegistryState
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.rules import list_limiting_scopes
from trimast.model.refusal import RefusalReason
from trimast.model.releases import FeatureGate

_FIXED = {
    "is_service": "service",
    "is_gang": "gang",
    "is_on_every_agent": "every_agent",
    "is_exclusive": "exclusive",
    "ntasks": "nodes",
    "is_shared": "shared",
    "input_from": "input_from",
    "is_at_most_once": "at_most_once",
}
"""The attributes that cannot be changed, mapped to their user-facing names."""


def change_job(
    state: RegistryState,
    job: JobRecord,
    info: JobInfo,
    at_ms: int,
    *,
    pulls: bool = False,
    pinned_image: str = "",
) -> Outcome:
    error = _validate_role(state, job, info) or _validate_change(job, info, at_ms)
    if error is not None:
        return refused(RefusalReason.JOB_EXISTS, error)
    if job.schedule is not None:
        schedule = job.schedule
        if (
            info.policy.cron != job.info.policy.cron
        ):  # Past times of the new schedule do not count as missed.
            schedule = replace(schedule, last_due_ms=max(schedule.last_due_ms, at_ms))
        state.jobs.put(replace(job, info=info, schedule=schedule), at_ms)
        return APPLIED
    is_rejected = job.rejected is not None and _repeats(info, job.rejected)
    if is_rejected and not _has_failed_pull(job):
        detail = f"{job.update_error}. Change it, or try it again: trimast job retry {info.name}"
        return refused(RefusalReason.JOB_EXISTS, detail)
    must_move = must_move_instances(state, job, info)
    has_new_tasks = pulls or not info.runs_like(job.info)
    if must_move or has_new_tasks:
        before = job
        job = note_submission(state, job, info)
        version = job.newest_version + 1
        job = keep_versions_in_use(state.jobs, job, state.clock_ms)
        job = replace(job, version=version, newest_version=version, is_updating=True)
        job = replace(job, again=job.again | job.failed, failed=0, failures=())
        job = pin_update(
            before,
            replace(job, info=info),
            has_new_tasks=has_new_tasks,
            image=pinned_image,
        )
    state.jobs.put(replace(job, info=info, update_error="", rejected=None), at_ms)
    note_if_reopened(state, job, at_ms)  # A higher count adds results.
    return APPLIED


def with_version(info: JobInfo, version: JobInfo) -> JobInfo:
    """Return a specification with another version."""
    if version.run.items:
        info = replace(info, count=version.count)
    return info.with_version_of(version)


def _repeats(info: JobInfo, rejected: JobInfo) -> bool:
    """Return whether a submission changes nothing that may have made an update fail."""
    if with_version(info, rejected) != info.inherit_provenance(rejected):
        return False
    return (
        info.policy.update.surges == rejected.policy.update.surges
        and info.policy.max_unavailable == rejected.policy.max_unavailable
        and info.policy.progress_deadline_ms == rejected.policy.progress_deadline_ms
    )


def _has_failed_pull(job: JobRecord) -> bool:
    """Return whether the rejected version differs from the current one only in its image."""
    if job.rejected is None:
        return False
    return job.info.with_version_of(job.rejected) == job.info.inherit_provenance(job.rejected)


def retry_update(state: RegistryState, job: JobRecord, at_ms: int) -> Outcome:
    """Retry the specification whose rolling update failed."""
    assert job.rejected is not None
    info = with_version(job.info, job.rejected)
    pulls = _has_failed_pull(job)
    pin = find_pin(job, job.newest_version)
    image = ""
    if pin is not None and pin.is_from_rollback:
        image = pinned_image_of(job, pin.version)
    job = replace(job, rejected=None)
    return change_job(state, job, info, at_ms, pulls=pulls, pinned_image=image)


def _validate_role(state: RegistryState, job: JobRecord, info: JobInfo) -> str | None:
    """Refuse a new role where that takes a handover.

    A shared job would get another owner with it. Running instances would leave a user's limit.
    """
    roles = (job.info.policy.role, info.policy.role)
    if roles[0] == roles[1]:
        return None
    before, after = (list_limiting_scopes(state.job_rules, role) for role in roles)
    leaves_limit = before != after and info.name in state.jobs.running
    if (
        state.follows(FeatureGate.CHANGE_ROLES_OF_JOBS)
        and not job.info.policy.is_shared
        and not leaves_limit
    ):
        return None
    return (
        f"there is a job {info.name} with another `role`; choose a new name, or have an"
        " administrator move it with `trimast handover --role`"
    )


def _validate_change(job: JobRecord, info: JobInfo, at_ms: int) -> str | None:
    name = info.name
    hint = f"choose a new name, or cancel the job and then run: trimast job forget {name}"
    for attribute, field in _FIXED.items():
        if getattr(info.policy, attribute) != getattr(job.info.policy, attribute):
            return f"there is a job {name} with another `{field}`; {hint}"
    if info.explicit_dependencies != job.info.explicit_dependencies:
        return f"there is a job {name} with another `after`; {hint}"
    if (info.policy.cron is None) != (job.info.policy.cron is None):
        preposition = "with" if job.info.policy.cron else "without"
        return f"there is a job {name} {preposition} `cron`; {hint}"
    if info.policy.cron is not None:
        return None
    if job.next and info.policy.begin_ms > max(at_ms, job.info.policy.begin_ms):
        return f"begin: {name} has started already; leave that out, or choose a new name"
    if info.policy.is_gang and info.count != job.info.count:
        return f"there is a gang job {name} with another `count`; {hint}"
    if info.policy.is_service:
        return None
    if not info.runs_like(job.info):
        return f"there is another job {name}, and only services can be updated; pass --replace"
    if info.count < job.next:
        return f"count: instance {job.next - 1} of {name} has started already"
    if info.count < job.withdrawn.bit_length():
        return f"count: must include the cancelled instance {job.withdrawn.bit_length() - 1}"
    return None
