"""Lets an attempt that was given up with its agent continue, if no replacement has worked.

The kill of such an attempt is deferred: no leader sends it. The command that records the return of
the agent then either adopts the attempt or confirms the kill. So no attempt is adopted after a kill
order, which its agent might still receive.
"""

from msgspec.structs import replace

from trimast.master.registry.job_commands.concurrency import number_active
from trimast.master.registry.jobs.records import Instance, JobRecord
from trimast.master.registry.jobs.version_targets import next_version
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId
from trimast.model.jobs.leases import needs_lease
from trimast.model.releases import FeatureGate


def defer_kill(
    state: RegistryState, job: JobRecord, task: TaskRecord, waiting: Instance
) -> Instance:
    """Keep a task that was just given up adoptable, if its job allows that. Return its instance."""
    task = state.tasks[task.key]
    if task.kill is None or not state.follows(FeatureGate.ADOPT_RETURNING_ATTEMPTS):
        return waiting
    # Without a recorded absence, no command will record the return.
    if state.agents[task.agent_id].absence is None or not _allows_adoption(job, task):
        return waiting
    state.replace_task(replace(task, kill=replace(task.kill, is_deferred=True)))
    if waiting.oldest_adoptable is not None:
        return waiting
    return replace(waiting, oldest_adoptable=task.instance_id.attempt)


def _allows_adoption(job: JobRecord, task: TaskRecord) -> bool:
    policy = job.info.policy
    has_lease = needs_lease(job.info, has_shared_mounts=task.has_shared_mounts)
    if policy.is_gang or policy.is_at_most_once or has_lease:
        return False
    # The place of these instances, or their data, may be another one by now.
    return not (policy.is_on_every_agent or job.info.run.claims)


def settle_deferred_kills(state: RegistryState, agent_id: AgentId, at_ms: int) -> list[TaskRecord]:
    """Adopt or kill each attempt that waits for the return of an agent, and return them all."""
    settled: list[TaskRecord] = []
    for task in list(state.tasks_of_agent(agent_id)):
        kill = task.kill
        if kill is None or not kill.is_deferred:
            continue
        if _can_adopt(state, task):
            task = replace(task, kill=None)
            _adopt(state, task, at_ms)
        else:
            task = replace(task, kill=replace(kill, is_deferred=False))
        state.replace_task(task)
        settled.append(task)
    return settled


def _can_adopt(state: RegistryState, task: TaskRecord) -> bool:
    attempt = task.instance_id
    job = state.jobs.records.get(attempt.job)
    instance = state.jobs.instance(attempt.job, attempt.number)
    if job is None or instance is None or instance.oldest_adoptable is None:
        return False
    if attempt.attempt < instance.oldest_adoptable or state.is_inherited(task):
        return False
    if instance.is_running or instance.outgoing is not None:
        return False
    if job.cancelled or attempt.number >= job.info.count or not _allows_adoption(job, task):
        return False
    is_outdated = next_version(state.jobs, attempt.job, attempt.number) != instance.version
    if is_outdated or task.fence < max(job.index, job.restart_before):
        return False
    return number_active(state, job.info) < job.info.policy.max_parallel


def _adopt(state: RegistryState, task: TaskRecord, at_ms: int) -> None:
    attempt = task.instance_id
    job = state.jobs.records[attempt.job]
    instance = state.jobs.instances[attempt.job][attempt.number]
    running = replace(
        instance,
        attempt=attempt.attempt,
        is_running=True,
        not_before_ms=0,
        forgiven=instance.failures,
        last_failure="",
        was_declined=None,
        avoid=tuple(agent_id for agent_id in instance.avoid if agent_id != task.agent_id),
    )
    state.jobs.set_instance(attempt.job, attempt.number, running)
    state.jobs.attempts.remove(attempt.job, attempt.number, attempt.attempt)
    # The instance no longer shows the numbers that its replacements have used.
    state.jobs.put(job.starting_at(job.highest_attempt + 1), at_ms)
