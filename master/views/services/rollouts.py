"""The outcome of deploying a service, for scripts that wait for it."""

from typing import Literal

from msgspec import Struct

from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.services.readiness import serving_task
from trimast.master.registry.state import RegistryState


class Rollout(Struct, frozen=True):
    """The progress of a service towards its current version and count.

    Attributes:
        state: `complete` once exactly `count` instances are healthy and have run for
            `min_healthy_time`. `failed` if a rollback has failed, while an instance is down after a
            failure, or if the service is held or cancelled.
        reason: Why it has failed, or "".
        is_updating: Whether some instances run another version, or are not yet proven healthy.
        newest_version: The last version submitted. After a rollback, the job has a lower one.
        error: Why the last update failed, or "".
    """

    state: Literal["progressing", "complete", "failed"]
    reason: str
    is_updating: bool
    newest_version: int
    error: str


def describe_rollout(registry: RegistryState, job: JobRecord, now_ms: int) -> Rollout:
    """Return the rollout of a service at a cluster time."""
    update = job.is_updating, job.newest_version, job.update_error
    if reason := _find_failure(registry, job):
        return Rollout("failed", reason, *update)
    name = job.info.name
    started_by_ms = now_ms - job.info.policy.update.healthy_ms
    instances = registry.jobs.instances.get(name, {})
    tasks = (serving_task(registry, name, number) for number in instances)
    is_complete = (
        not ((job.is_updating and job.info.count) or name in registry.jobs.surging)
        and len(instances) == job.number_wanted
        and all(number < job.info.count for number in instances)
        and all(
            task and task.fence > job.restart_before and _running_since_ms(task) <= started_by_ms
            for task in tasks
        )
    )
    if is_complete:
        return Rollout("complete", "", *update)
    return Rollout("progressing", "", *update)


def _running_since_ms(task: TaskRecord) -> int:
    # Pulling an image may take longer than `min_healthy_time`, and proves nothing. Some records
    # have only the launch.
    return task.running_since_ms or task.launched_clock_ms


def _find_failure(registry: RegistryState, job: JobRecord) -> str:
    name = job.info.name
    if job.cancelled:
        return f"it was cancelled: {job.cancelled}"
    if job.held:
        return f"it is held: {job.held}"
    if job.is_updating:
        return ""
    if job.is_update_stopped:
        return job.update_error
    for failure in job.failures:
        if failure.number < job.info.count:
            return f"instance {failure.number}: {failure.message}, which is a final exit code"
    for number in registry.jobs.failing.get(name, ()):
        instance = registry.jobs.instances[name][number]
        if not instance.is_running and number < job.info.count:
            return f"instance {number}: {instance.last_failure}"
    for number in registry.jobs.waiting.get(name, ()):
        last = registry.jobs.attempts.latest(name, number)
        if last is None or last.attempt != registry.jobs.instances[name][number].attempt:
            continue
        if (
            last.is_success
            and last.run_ms < job.info.policy.update.healthy_ms
            and number < job.info.count
        ):
            return f"instance {number}: it has exited with code 0 before `min_healthy_time`"
    return ""
