"""Prefetching: instances are sent to an agent before it has room for them.

Each one is queued behind another task of its job and uses no resources while it waits. When that
task finishes, the agent immediately starts the next one on the same resources and reports both
later, so the CPU does not idle while waiting for the masters.
"""

from master.registry.command import Commit
from master.registry.jobs.command import JobCommand, format_numbers, weight_of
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
    """Instances that are queued behind one task.

    Attributes:
        behind: A task of the job. The first instance starts when this task finishes.
        numbers: The instance numbers, in start order.
    """

    behind: TaskId
    numbers: tuple[int, ...]


class PrefetchInstances(JobCommand):
    """Prefetches instances of one job. Its log index is their fence, as in `StartInstances`."""

    job: JobName
    lines: tuple[PrefetchQueue, ...]
    role: str = DEFAULT_ROLE

    @property
    def numbers(self) -> tuple[int, ...]:
        return tuple(number for line in self.lines for number in line.numbers)

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        """Prefetch the instances whose queue position is still available; the rest keep waiting."""
        job = state.jobs.records.get(self.job)
        if job is None:
            return refused(RefusalReason.JOB_UNKNOWN, self.job)
        if job.held or job.cancelled or job.schedule or not can_prefetch(job.info):
            return refused(RefusalReason.NOTHING_TO_DO, f"{self.job} cannot prefetch instances now")
        prefetched: list[TaskRecord] = []
        job, waiting = open_instances(state, job, sorted(self.numbers))
        for line in self.lines:
            last = state.tasks.get(TaskKey(JOBS, line.behind))
            for number in line.numbers:
                if last is None or number not in waiting or not _is_queue_tail(state, job, last):
                    break
                agent_id, behind = last.agent_id, last.info.task_id
                last = start_attempt(
                    state, job, number, waiting.pop(number), agent_id, commit, (), self.role, behind
                )
                prefetched.append(last)
                job = with_attempt(job, last)
        state.jobs.put(job, commit.at_ms)
        return Applied(tasks=tuple(prefetched))

    def __str__(self) -> str:
        return f"prefetch instances {format_numbers(self.numbers)} of job {self.job}"

    @property
    def weight(self) -> int:
        return weight_of(len(self.numbers))


def can_prefetch(job: JobInfo) -> bool:
    """Return whether the job's instances can take over each other's resources.

    They must all need the same resources, with no ports or GPUs of their own. Containers start too
    slowly to benefit.
    """
    container = job.template.container
    has_image = container is not None and container.image is not None
    has_own = bool(job.ports or job.template.resources.scalar_milli("gpus"))
    return not (job.is_service or job.is_gang or has_own or has_image)


def _is_queue_tail(state: RegistryState, job: JobRecord, task: TaskRecord) -> bool:
    """Return whether an instance of the job can be prefetched behind this task."""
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
