"""Tells agents where checkpoints are, and who needs them."""

from collections.abc import Iterable

from msgspec.structs import replace

from trimast.master.leader.results.transfers import Transfers
from trimast.master.registry.checkpoints.copies import depends_on, find_checkpoint, has_expired
from trimast.master.registry.checkpoints.rounds import find_current_attempt
from trimast.master.registry.jobs.checkpoint_table import Checkpoint, Group, Holders
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.identity import IdentityKind
from trimast.model.ids import JOBS, AgentId, JobName, TaskKey
from trimast.model.jobs.checkpoints import (
    CheckpointHolder,
    CheckpointId,
    CheckpointNeed,
    CheckpointPlan,
    CheckpointSource,
    checkpoint_prefix,
)
from trimast.model.jobs.info import task_id_of
from trimast.model.jobs.results import InputRead, attempt_prefix
from trimast.model.releases import FeatureGate
from trimast.model.task_lifecycle import TaskState


def plan_checkpoint(
    registry: RegistryState, job: JobRecord, task: TaskRecord
) -> CheckpointPlan | None:
    """Return the part of a task's order that concerns checkpoints, if its job has any."""
    directory = job.info.run.checkpoint
    if not directory:
        return None
    number = task.instance_id.number
    own_id = CheckpointId(job.info.name, job.index, number, task.instance_id.attempt, task.fence)
    plan = CheckpointPlan(directory, own_id, is_taken_after_success=job.info.policy.is_gang)
    lineage = registry.jobs.checkpoints.of(job.info.name, number)
    source = lineage.resumption_of(own_id.attempt).moment
    if source is None:
        return plan
    checkpoint = lineage.find(source)
    if checkpoint is None:
        # It was lost after the choice. The agent declines the task, which leads to a new choice.
        lost_id = replace(own_id, attempt=source.attempt)
        return replace(plan, resume=CheckpointSource(lost_id, b"", 0))
    return replace(plan, resume=locate(registry, job, number, checkpoint, lineage.offered))


def list_changes(registry: RegistryState, resume: CheckpointId) -> tuple[CheckpointSource, ...]:
    """Return what each member of a gang has changed in an attempt, or () if that is not known."""
    job = registry.jobs.records[resume.job]
    own = find_checkpoint(registry, resume)
    if own is None:
        return ()
    changes: list[CheckpointSource] = []
    for number in range(job.info.count):
        lineage = registry.jobs.checkpoints.of(resume.job, number)
        checkpoint = lineage.find(own.moment)
        if checkpoint is None or checkpoint.is_unchanged:
            continue
        if not checkpoint.changes_digest:
            return ()
        source = locate(registry, job, number, checkpoint, lineage.offered or checkpoint.holders)
        digest = checkpoint.changes_digest
        changes.append(replace(source, digest=digest, size_bytes=checkpoint.changes_bytes))
    return tuple(changes)


def locate(
    registry: RegistryState, job: JobRecord, number: int, checkpoint: Checkpoint, holders: Holders
) -> CheckpointSource:
    """Return a checkpoint with the addresses of these holders, unless they were removed."""
    addressed: list[CheckpointHolder] = []
    for agent in filter(None, map(registry.agents.get, holders)):
        key = registry.access.key_of_agent(agent.agent_id)
        if key != "":
            addressed.append(CheckpointHolder(agent.agent_id, agent.info.http_address, key))
    source = CheckpointSource(
        id=CheckpointId(job.info.name, job.index, number, checkpoint.attempt, checkpoint.fence),
        digest=checkpoint.digest,
        size_bytes=checkpoint.size_bytes,
        holders=tuple(addressed),
    )
    if not checkpoint.is_stored:
        return source
    prefix = checkpoint_prefix(attempt_prefix(job.store_prefix, number, checkpoint.attempt))
    return replace(source, store=job.info.run.store, prefix=prefix)


def find_need(
    registry: RegistryState,
    transfers: Transfers,
    agent_id: AgentId,
    checkpoint_id: CheckpointId,
) -> CheckpointNeed:
    """Return whether an agent must keep a checkpoint."""
    checkpoint = find_checkpoint(registry, checkpoint_id)
    if checkpoint is None or has_expired(registry, checkpoint_id.job):
        task_id = task_id_of(checkpoint_id.job, checkpoint_id.number, checkpoint_id.attempt)
        task = registry.tasks.get(TaskKey(JOBS, task_id))
        is_report_pending = task is not None and task.fence == checkpoint_id.fence
        # An operator may still restore a newer backup, which knows the checkpoint.
        if (
            is_report_pending
            or registry.restore.is_held
            or registry.restore.lacks(checkpoint_id.fence)
        ):
            return CheckpointNeed.NEEDED
        if _is_superseded(registry, checkpoint_id):
            return CheckpointNeed.SUPERSEDED
        return CheckpointNeed.OBSOLETE
    if checkpoint.is_stored or agent_id not in checkpoint.holders:
        return CheckpointNeed.NEEDED
    if _is_being_fetched(registry, agent_id, checkpoint_id, checkpoint):
        return CheckpointNeed.LEAVING
    group = Group(checkpoint_id.job, checkpoint.holders)
    if transfers.has_target(group) and depends_on(registry, group, agent_id):
        return CheckpointNeed.LEAVING
    return CheckpointNeed.NEEDED


def count_round_members(registry: RegistryState, agent_id: AgentId, plan_id: CheckpointId) -> int:
    """Return how many attempts copy their directories together with this one; 0 if it may not."""
    if not registry.follows(FeatureGate.COPY_RUNNING_CHECKPOINTS):
        return 0
    if find_current_attempt(registry, agent_id, plan_id) is None:
        return 0
    job = registry.jobs.records[plan_id.job]
    return job.info.count - job.number_failed if job.info.policy.is_gang else 1


def is_in_transit(transfers: Transfers, plan_id: CheckpointId) -> bool:
    """Return whether an agent is fetching a checkpoint of this instance.

    New copies wait for that. Otherwise each could be obsolete before it has a second holder.
    """
    return transfers.find(plan_id.job, plan_id.number) is not None


def _is_superseded(registry: RegistryState, checkpoint_id: CheckpointId) -> bool:
    jobs = registry.jobs
    job = jobs.find(checkpoint_id.job)
    if job is None or job.index != checkpoint_id.job_index:
        return False
    lineage = jobs.checkpoints.of(checkpoint_id.job, checkpoint_id.number)
    if any(kept.attempt > checkpoint_id.attempt for kept in lineage.checkpoints):
        return True
    latest = jobs.attempts.latest(checkpoint_id.job, checkpoint_id.number)
    return latest is not None and latest.is_success and latest.attempt > checkpoint_id.attempt


def _is_being_fetched(
    registry: RegistryState, holder: AgentId, checkpoint_id: CheckpointId, checkpoint: Checkpoint
) -> bool:
    """Return whether an attempt that knows of no other holder has yet to start."""
    name = checkpoint_id.job
    lineage = registry.jobs.checkpoints.of(name, checkpoint_id.number)
    source = lineage.resumptions[-1].moment
    if lineage.offered != (holder,) or source != checkpoint.moment:
        return False
    readers: Iterable[int] = (checkpoint_id.number,)
    # Only an agent that leaves acts on the result, so no other is worth a look at the whole gang.
    agent = registry.agents.get(holder)
    if registry.jobs.records[name].info.policy.is_gang and agent and not agent.rules.accepts_tasks:
        readers = registry.jobs.instances.get(name, ())
    tasks = filter(None, (_find_current_task(registry, name, number) for number in readers))
    return any(task.state in (TaskState.STAGING, TaskState.STARTING) for task in tasks)


def find_readable_checkpoints(
    registry: RegistryState, transfers: Transfers, read: InputRead
) -> JobRecord | None:
    """Return the job, if the reader runs the instance or its gang, or was ordered to copy it."""
    job = registry.jobs.records.get(JobName(read.job))
    if job is None or job.index != read.index or read.checkpoint_of is None:
        return None
    if not registry.access.knows(IdentityKind.AGENT, read.agent_id, read.key):
        return None
    task = _find_current_task(registry, job.info.name, read.checkpoint_of)
    if task is not None and task.agent_id == read.agent_id:
        return job
    if job.info.policy.is_gang and read.agent_id in registry.jobs.running_on(job.info.name):
        return job
    copy = transfers.find(job.info.name, read.checkpoint_of)
    if copy is not None and copy.target == read.agent_id and copy.job_index == job.index:
        return job
    return None


def _find_current_task(registry: RegistryState, name: JobName, number: int) -> TaskRecord | None:
    instance = registry.jobs.instance(name, number)
    if instance is None or not instance.is_running:
        return None
    return registry.task_of_instance(name, number)
