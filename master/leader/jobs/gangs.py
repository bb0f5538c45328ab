"""Tells which members of a gang the others must wait for."""

from trimast.master.registry.state import RegistryState
from trimast.model.ids import JOBS, AgentId, TaskKey
from trimast.model.jobs.info import InstanceId, task_id_of
from trimast.model.task_lifecycle import TaskState


def find_unstarted_members(
    registry: RegistryState, agent_id: AgentId, member: InstanceId
) -> set[int] | None:
    """Return the instances of an attempt whose processes have not started.

    Return None if this agent does not run the member, or if the member is about to be stopped.
    """
    job = registry.jobs.records.get(member.job)
    if job is None or job.cancelled or not job.info.policy.is_gang:
        return None
    task_ids = (task_id_of(member.job, number, member.attempt) for number in range(job.info.count))
    tasks = {
        number: task
        for number, task_id in enumerate(task_ids)
        if (task := registry.tasks.get(TaskKey(JOBS, task_id))) is not None
    }
    asking = tasks.get(member.number)
    if asking is None or asking.agent_id != agent_id or asking.kill is not None:
        return None
    preparing = (TaskState.STAGING, TaskState.STARTING)
    return {number for number, task in tasks.items() if task.state in preparing}
