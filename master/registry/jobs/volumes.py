"""The rules by which instances of jobs claim volumes. `apply` and the scheduler share them.

The first start of an instance creates its volumes. From then on it starts only on their agent, and
only after the task that had them has terminated. See docs/decisions/0103-named-volumes.md.
"""

from typing import Final, NamedTuple

from msgspec.structs import replace

from trimast.master.registry.records import JobVolume, TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.agent import VolumeRecord
from trimast.model.framework import ancestor_roles
from trimast.model.ids import AgentId, TaskKey
from trimast.model.jobs.info import JOBS, JobInfo, task_id_of
from trimast.model.task_lifecycle import TaskState

VOLUMES_PER_USER_MAX: Final = 100
"""The most volumes of one user on one agent."""
UNLIMITED_MIB: Final = 1 << 60
_HAS_RUN: Final = (TaskState.RUNNING, TaskState.FINISHED, TaskState.FAILED)


class VolumeNeeds(NamedTuple):
    """What the next start of an instance needs for its volumes.

    Attributes:
        existing: The volumes that it has already.
        writers: The tasks that must terminate first.
        missing: The number of volumes to create.
        disk_mib, quota_mib: What the volumes add on the agent, and in the job's role.
    """

    existing: list[JobVolume]
    writers: list[TaskRecord]
    missing: int
    disk_mib: int
    quota_mib: int

    @property
    def homes(self) -> set[AgentId]:
        """The agents with its data. With more than one, it cannot run."""
        return {volume.agent_id for volume in self.existing}


def find_needs(state: RegistryState, job: JobInfo, number: int) -> VolumeNeeds:
    owner = state.jobs.owner_of(job.name)
    existing: list[JobVolume] = []
    writers: list[TaskRecord] = []
    disk_mib = sum(claim.size_mib for claim in job.run.claims)
    quota_mib = disk_mib
    for claim in job.run.claims:
        volume = state.job_volumes.get(claim.key_for(owner, number))
        if volume is None:
            continue
        existing.append(volume)
        disk_mib -= min(claim.size_mib, volume.size_mib)
        if volume.role == job.policy.role:
            quota_mib -= min(claim.size_mib, volume.size_mib)
        else:
            quota_mib += max(0, volume.size_mib - claim.size_mib)
        writer = find_writer(state, volume)
        # With `surge = "always"`, a user has allowed two attempts to share a host path.
        if writer is not None and (claim.path or not job.policy.update.surges):
            writers.append(writer)
    return VolumeNeeds(existing, writers, len(job.run.claims) - len(existing), disk_mib, quota_mib)


def find_writer(state: RegistryState, volume: JobVolume) -> TaskRecord | None:
    """Return the task that may still use a volume, even if it was given up as lost."""
    user = volume.last_user
    if user is None:
        return None
    task = state.tasks.get(TaskKey(JOBS, task_id_of(user.job, user.number, user.attempt)))
    if task is None or task.fence != volume.last_fence:
        return None
    return task


def volumes_of_task(state: RegistryState, task: TaskRecord) -> list[JobVolume]:
    return [
        volume
        for volume in state.job_volumes_on(task.agent_id)
        if volume.last_fence == task.fence and volume.last_user == task.job_instance
    ]


def is_away(state: RegistryState, agent_id: AgentId) -> bool:
    agent = state.agents[agent_id]
    return not agent.is_reachable or agent.absence is not None


def has_wanted_volumes(state: RegistryState, agent_id: AgentId) -> bool:
    """Return whether volumes keep a machine in use. Given-up ones do so once it is back."""
    return any(
        not volume.is_given_up or state.agents[agent_id].is_reachable
        for volume in state.job_volumes_on(agent_id)
    )


def count_storable(
    state: RegistryState, job: JobInfo, needs: VolumeNeeds, agent_id: AgentId
) -> int:
    """Return for how many instances with these needs a registered agent can keep the volumes."""
    volumes = state.job_volumes_on(agent_id)
    count = VOLUMES_PER_USER_MAX
    if needs.missing:
        owner = state.jobs.owner_of(job.name)
        count -= sum(volume.key.owner == owner for volume in volumes)
        count //= needs.missing
    if needs.disk_mib and state.agents[agent_id].info.resources.scalar_milli("disk"):
        free_mib = state.total_on(agent_id).scalar_milli("disk") // 1000
        free_mib -= sum(volume.size_mib for volume in volumes)
        count = min(count, free_mib // needs.disk_mib)
    return max(0, count)


def quota_left_mib(state: RegistryState, role: str) -> int:
    """Return the part of a role's disk limit that volumes do not take."""
    left_mib = UNLIMITED_MIB
    for record in filter(None, map(state.roles.get, (role, *ancestor_roles(role)))):
        for limit in record.limit.each:
            if limit.name == "disk":
                used_mib = sum(
                    size_mib
                    for other, size_mib in state.volume_mib.items()
                    if record.name in (other, *ancestor_roles(other))
                )
                left_mib = min(left_mib, limit.milli // 1000 - used_mib)
    return max(0, left_mib)


def can_claim(state: RegistryState, job: JobInfo, number: int, agent_id: AgentId) -> bool:
    """Return whether its volumes allow an instance to start on a registered agent now."""
    if not job.run.claims:
        return True
    needs = find_needs(state, job, number)
    return (
        not needs.writers
        and needs.homes <= {agent_id}
        and count_storable(state, job, needs, agent_id) > 0
        and needs.quota_mib <= quota_left_mib(state, job.policy.role)
    )


def claim_volumes(state: RegistryState, job: JobInfo, task: TaskRecord) -> None:
    """Give a new task its volumes, and create the missing ones. `can_claim` must hold."""
    for claim in job.run.claims:
        key = claim.key_for(state.jobs.owner_of(job.name), task.instance_id.number)
        if key not in state.job_volumes:
            add_volume(state, JobVolume(key, task.agent_id, key.held_since(task.fence)))
        volume = state.job_volumes[key]
        claimed = replace(
            volume,
            role=job.policy.role,
            size_mib=max(volume.size_mib, claim.size_mib),
            path=claim.path,
            last_user=task.instance_id,
            last_fence=task.fence,
            is_given_up=False,
            expires_ms=None,
        )
        state.put_job_volume(claimed)


def add_volume(state: RegistryState, volume: JobVolume) -> None:
    kept = state.volumes.get(volume.agent_id, ())
    state.volumes[volume.agent_id] = (*kept, VolumeRecord(volume.held))
    state.put_job_volume(volume)


def note_written(state: RegistryState, task: TaskRecord, reported: TaskState) -> None:
    """Record that the volumes of a task have data, if it has run."""
    if state.job_volumes and reported in _HAS_RUN:
        for volume in volumes_of_task(state, task):
            state.put_job_volume(replace(volume, has_data=True))


def volumes_to_reconcile(state: RegistryState, agent_id: AgentId) -> tuple[VolumeRecord, ...]:
    """Return the records for `KeepVolumes`.

    Volumes with data are left out. An agent that has lost them would create empty ones.
    """
    records = state.volumes.get(agent_id)
    if not records:
        return ()
    written = {volume.held for volume in state.job_volumes_on(agent_id) if volume.has_data}
    return tuple(record for record in records if record.volume not in written)


def validate_claims(state: RegistryState, job: JobInfo, user: str) -> str | None:
    """Return an error if a submission would give a user the volumes of another, or None."""
    known = state.jobs.records.get(job.name)
    if known is None or known.owner == user or not any(claim.path for claim in job.run.claims):
        return None
    return (
        f"only its owner {known.owner} may change the job {job.name}, because it gets that user's"
        " volumes; you can still scale, restart or cancel it"
    )
