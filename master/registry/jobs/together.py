"""Gang scheduling: jobs whose instances start together.

The instances depend on each other, like the processes of a distributed computation. If one has to
restart, all of them do, including those that have already succeeded.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from master.registry.jobs.killing import stop_task
from master.registry.jobs.records import JobRecord, StopReason
from master.registry.jobs.state import JobsState
from master.registry.records import TaskRecord
from master.registry.state import RegistryState
from trimast.model.job import task_id_of


def is_whole_gang(jobs: JobsState, job: JobRecord, numbers: Iterable[int]) -> bool:
    """Return whether these are all instances of the job and none of them is running."""
    waiting = jobs.waiting.get(job.info.name, {})
    is_idle = not jobs.number_running(job.info.name)
    return is_idle and sorted(numbers) == sorted((*waiting, *job.never_tried))


def reset_gang(jobs: JobsState, job: JobRecord) -> JobRecord:
    """Return the job with its successful instances marked for a restart.

    Their next attempts all have the same number.
    """
    have_no_result = job.failed | job.again
    for number in jobs.instances.get(job.info.name, ()):
        have_no_result |= 1 << number
    succeeded = ((1 << job.next) - 1) & ~have_no_result
    return replace(
        job,
        again=job.again | succeeded,
        done=job.done - succeeded.bit_count(),
        first_attempt=job.highest_attempt + 1,
    )


def stop_all(state: RegistryState, job: JobRecord, why: StopReason) -> list[TaskRecord]:
    """Stop all running instances."""
    stopped: list[TaskRecord] = []
    name = job.info.name
    for number, instance in list(state.jobs.instances.get(name, {}).items()):
        if instance.is_running and instance.stopping is None:
            stopped.append(stop_task(state, task_id_of(name, number, instance.attempt)))
            state.jobs.set_instance(name, number, replace(instance, stopping=why))
    return stopped
