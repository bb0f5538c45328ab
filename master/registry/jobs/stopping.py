"""Rules for attempts that the masters stop: on lost or draining agents, or of cancelled jobs."""

from msgspec.structs import replace

from master.registry.command import Commit
from master.registry.jobs.command import JobCommand, format_numbers, weight_of
from master.registry.jobs.killing import stop_task
from master.registry.jobs.lifecycle import End, EndedAttempt, Result, next_step
from master.registry.jobs.records import Failure, Instance, JobRecord, StopReason
from master.registry.jobs.reporting import fail
from master.registry.jobs.together import reset_gang, stop_all
from master.registry.outcome import Applied, Outcome, refused
from master.registry.records import TaskRecord
from master.registry.state import RegistryState
from trimast.model.ids import JobName, TaskKey
from trimast.model.job import JOBS, task_id_of
from trimast.model.refusal import RefusalReason


class StopInstances(JobCommand):
    """Stops the running attempts of instances, which restart unless the job was cancelled."""

    job: JobName
    numbers: tuple[int, ...]
    why: StopReason

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        job = state.jobs.records.get(self.job)
        if job is None:
            return refused(RefusalReason.JOB_UNKNOWN, self.job)
        stopped: list[TaskRecord] = []
        gives_up = self.why is StopReason.LOST
        for number in self.numbers:
            instance = state.jobs.instance(self.job, number)
            if instance is None or (instance.stopping is not None and not gives_up):
                continue
            if not instance.is_running:
                # It was waiting for a retry, which will not come.
                if job.cancelled or number >= job.info.count:
                    state.jobs.set_instance(self.job, number, None)
                    job = job.without_result(number)
                continue
            task = state.tasks[TaskKey(JOBS, task_id_of(self.job, number, instance.attempt))]
            stopped.append(stop_task(state, task.info.task_id))
            if self.why is StopReason.LOST:
                job = _replace_lost(state, job, number, instance, task, commit.at_ms)
            else:
                stopping = replace(instance, stopping=self.why)
                state.jobs.set_instance(self.job, number, stopping)
        if job.info.is_gang and stopped and not job.cancelled:
            job = reset_gang(state.jobs, job)
            stopped += stop_all(state, job, StopReason.GANG)
        state.jobs.put(job, commit.at_ms)
        return Applied(tasks=tuple(stopped))

    def __str__(self) -> str:
        return f"stop instances {format_numbers(self.numbers)} of job {self.job}: {self.why}"

    @property
    def weight(self) -> int:
        return weight_of(len(self.numbers))


def is_awaited(state: RegistryState, task: TaskRecord) -> bool:
    """Return whether a job or framework is still waiting for this task.

    A job also waits for an attempt that it has stopped to terminate, until it gives up on it.
    """
    if task.kill is None or task.framework_id != JOBS:
        return task.kill is None and not task.state.is_terminal
    instance_id = task.instance_id
    name, number, attempt = instance_id.job, instance_id.number, instance_id.attempt
    instance = state.jobs.instance(name, number)
    return instance is not None and instance.is_running and instance.attempt == attempt


def _replace_lost(
    state: RegistryState,
    job: JobRecord,
    number: int,
    instance: Instance,
    task: TaskRecord,
    at_ms: int,
) -> JobRecord:
    """Reschedule the instance of a lost task and return the updated job.

    The old task may still be running, so it stays in the registry with a kill request.
    """
    was_killed = task.kill is not None
    end = End.KILLED if was_killed else End.LOST
    lost = EndedAttempt(end, task.agent_id, at_ms - task.launched_at_ms, at_ms)
    step = next_step(job.info, number, instance, lost)
    if number >= job.info.count or job.cancelled:
        state.jobs.set_instance(job.info.name, number, None)
        return job.without_result(number)
    if isinstance(step, Instance):
        state.jobs.set_instance(job.info.name, number, step)
        return job
    assert step is Result.FAILED
    state.jobs.set_instance(job.info.name, number, None)
    why = "it was killed, and its agent was lost" if was_killed else "its agents were lost"
    failure = Failure(number, instance.attempt, task.agent_id, at_ms, why)
    return fail(job, failure, is_invalid=False)
