"""Judges services by their effect: whether as many instances serve as are wanted."""

from collections.abc import Iterator

from trimast.master.registry.jobs.attempts import BLAME, Attempt, Blame
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.volumes import find_needs
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId
from trimast.model.status import ShortService
from trimast.model.task_lifecycle import TaskState


def count_wanted(job: JobRecord) -> int:
    """Return how many instances of a service should serve, unless it is cancelled."""
    return job.info.count - job.withdrawn.bit_count() - job.done


def find_shortage(registry: RegistryState, job: JobRecord, serving: int) -> ShortService | None:
    """Return what a service with this many serving instances lacks, or None."""
    wanted = count_wanted(job)
    allowed = 0
    if job.progress is not None:  # A rollout has a deadline of its own.
        allowed = job.info.policy.update.max_parallel
    if job.cancelled or serving + allowed >= wanted:
        return None
    return ShortService(
        name=job.info.name,
        owner=job.owner,
        serving=serving,
        wanted=wanted,
        is_held=bool(job.held),
        has_served=serving > 0 or has_served(registry, job),
        closed_agent=_find_closed_agent(registry, job),
    )


def _find_closed_agent(registry: RegistryState, job: JobRecord) -> str:
    """Return an agent that has the volume of a waiting instance, and may not start it; or ""."""
    if not job.info.run.claims:
        return ""
    for number in range(job.info.count):
        instance = registry.jobs.instance(job.info.name, number)
        if instance is not None and instance.is_running:
            continue
        for agent in filter(
            None, map(registry.agents.get, find_needs(registry, job.info, number).homes)
        ):
            if agent.drain is not None or not agent.admits(job.info):
                return agent.agent_id
    return ""


def list_excluded_jobs(registry: RegistryState, agent_id: AgentId) -> list[JobRecord]:
    """Return the unfinished jobs that have a volume on an agent whose rules exclude them."""
    agent = registry.agents[agent_id]
    volumes = registry.job_volumes_on(agent_id)
    users = (volume.last_user for volume in volumes if not volume.is_given_up)
    names = dict.fromkeys(user.job for user in users if user is not None)
    jobs = filter(None, map(registry.jobs.records.get, names))
    return [job for job in jobs if job.ended_at_ms is None and not agent.admits(job.info)]


def has_served(registry: RegistryState, job: JobRecord) -> bool:
    """Return whether any version of a service has ever worked."""
    is_later_proven = any(version.is_proven and version.number > 1 for version in job.history)
    if is_later_proven or not job.is_first_version_unproven:
        return True
    if job.info.run.template.health_check is not None:
        return False
    # A task without a health check reports nothing for as long as it works.
    name = job.info.name
    for number, instance in registry.jobs.instances.get(name, {}).items():
        is_first_try = instance.is_running and not instance.failures
        if is_first_try and registry.task_of_instance(name, number).state is TaskState.RUNNING:
            return True
    return any(map(_was_interrupted, _list_attempts(registry, job)))


def _list_attempts(registry: RegistryState, job: JobRecord) -> Iterator[Attempt]:
    attempts = registry.jobs.attempts.of(job.info.name)
    yield from attempts.earlier
    yield from filter(None, map(attempts.latest, range(job.next)))


def _was_interrupted(attempt: Attempt) -> bool:
    """Return whether an attempt has run until a user or the platform has ended it."""
    has_started = attempt.start_error is None and not attempt.is_stopped_before_start
    return has_started and BLAME[attempt.reason] is not Blame.TASK
