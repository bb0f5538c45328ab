"""Rules for instances that are sent to an agent before there is room for them.

Each is lined up behind another task of its job. When that one ends, the agent starts the next at
once, with the same resources, and reports both later. So the core does not wait for the masters.
Until then, the next one uses nothing.
"""

from master.registry.command import Commit
from master.registry.jobs.command import JobCommand, listed, weight_of
from master.registry.jobs.records import JobRecord
from master.registry.jobs.starting import open_instances, start_attempt, with_attempt
from master.registry.outcome import Applied, Outcome, refused
from master.registry.records import AgentState, TaskRecord
from master.registry.state import RegistryState
from trimast.model.framework import DEFAULT_ROLE
from trimast.model.ids import JobName, TaskId, TaskKey
from trimast.model.job import JOBS, JobInfo
from trimast.model.refusal import RefusalReason
from trimast.model.value import Value


class PrefetchQueue(Value):
    """
    Attributes:
        behind: a task of the job. The first instance starts when it has ended.
        numbers: of the instances, in the order in which they start.
    """

    behind: TaskId
    numbers: tuple[int, ...]


class PrefetchInstances(JobCommand):
    """The index of this command is the fence of all tasks, as in `StartInstances`."""

    job: JobName
    lines: tuple[PrefetchQueue, ...]
    role: str = DEFAULT_ROLE

    @property
    def numbers(self) -> tuple[int, ...]:
        return tuple(number for line in self.lines for number in line.numbers)

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        """Line up those whose place is still there; the others keep waiting."""
        job = state.jobs.records.get(self.job)
        if job is None:
            return refused(RefusalReason.JOB_UNKNOWN, self.job)
        if job.held or job.cancelled or job.schedule or not can_line_up(job.info):
            return refused(RefusalReason.NOTHING_TO_DO, f"{self.job} starts nothing now")
        lined_up: list[TaskRecord] = []
        job, waiting = open_instances(state, job, sorted(self.numbers))
        for line in self.lines:
            last = state.tasks.get(TaskKey(JOBS, line.behind))
            for number in line.numbers:
                if last is None or number not in waiting or not _is_last(state, job, last):
                    break
                agent_id, behind = last.agent_id, last.info.task_id
                last = start_attempt(
                    state, job, number, waiting.pop(number), agent_id, commit, (), self.role, behind
                )
                lined_up.append(last)
                job = with_attempt(job, last)
        state.jobs.put(job, commit.at_ms)
        return Applied(tasks=tuple(lined_up))

    def __str__(self) -> str:
        return f"line up instances {listed(self.numbers)} of job {self.job}"

    @property
    def weight(self) -> int:
        return weight_of(len(self.numbers))


def can_line_up(job: JobInfo) -> bool:
    """Whether instances can take over the resources of others: each needs the same, and no ports or
    GPUs of its own. Containers take too long to start for that to help."""
    container = job.template.container
    has_image = container is not None and container.image is not None
    has_own = bool(job.ports or job.template.resources.scalar_milli("gpus"))
    return not (job.is_service or job.is_gang or has_own or has_image)


def _is_last(state: RegistryState, job: JobRecord, task: TaskRecord) -> bool:
    """Whether an instance of the job can be lined up behind this task."""
    agent = state.agents.get(task.agent_id)
    return (
        agent is not None
        and agent.state is AgentState.ACTIVE
        and agent.drain is None
        and task.kill is None
        and task.fence > job.index
        and task.instance_id.job == job.info.name
        and task.info.task_id not in state.next_of
    )
