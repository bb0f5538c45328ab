"""Tracks whether the instances of a job have read different attempts of an input.

Only a job that is done can be read, so its results change only when it is reopened. A task with a
lower fence than that command reads the earlier results, and any other task the later ones.
"""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from trimast.master.registry.job_commands.dependencies import find_input
from trimast.master.registry.jobs.records import InputChange, JobRecord, JobState
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JobName
from trimast.model.releases import FeatureGate
from trimast.model.task_lifecycle import TaskState

EARLIER_CHANGES_MAX: Final = 8
"""How many changes of one input are kept besides the newest. One suffices to report the input."""


def note_if_reopened(state: RegistryState, before: JobRecord, at_ms: int) -> None:
    """Tell the readers of a job if it was done, as `before`, and now runs again."""
    jobs = state.jobs
    name = before.info.name
    is_reopened = jobs.state_of(before) is JobState.DONE and name not in jobs.finished
    if not is_reopened:
        return
    # This includes finished readers, since some of their instances may be retried later.
    for dependent in jobs.dependents.get(name, ()):
        reader = jobs.records[dependent]
        if reader.next and find_input(jobs, reader, name) is not None:
            is_fatal = state.follows(FeatureGate.FAIL_MIXED_INPUTS)
            change = InputChange(name, jobs.commit_index, is_fatal=is_fatal)
            jobs.put(_add_change(state, reader, change), at_ms)


def _add_change(state: RegistryState, job: JobRecord, new: InputChange) -> JobRecord:
    of_others = [change for change in job.input_changes if change.job != new.job]
    earlier = [change for change in job.input_changes if change.job == new.job]
    if earlier:
        # A change with all instances on one side says nothing that the new one does not.
        tasks = _list_tasks(state, job)
        earlier = [change for change in earlier if _is_divided(state, job, change, tasks)]
    return replace(job, input_changes=(*of_others, *earlier[:EARLIER_CHANGES_MAX], new))


def find_mixed_inputs(state: RegistryState, job: JobRecord) -> tuple[JobName, ...]:
    """Return the inputs of which the running and successful instances have different attempts."""
    if not job.input_changes:
        return ()
    running = [task for task in _list_tasks(state, job) if task.state is TaskState.RUNNING]
    mixed = {change.job for change in job.input_changes if _is_divided(state, job, change, running)}
    return tuple(sorted(mixed))


def _list_tasks(state: RegistryState, job: JobRecord) -> list[TaskRecord]:
    name = job.info.name
    instances = state.jobs.instances.get(name, {})
    numbers = (number for number, instance in instances.items() if instance.is_running)
    return [state.task_of_instance(name, number) for number in numbers]


def _is_divided(
    state: RegistryState, job: JobRecord, change: InputChange, tasks: Iterable[TaskRecord]
) -> bool:
    """Return whether these tasks and the successful instances are on both sides of a change."""
    after = job.count_done_after(change, state.jobs.instances.get(job.info.name, ()))
    before = job.done - after
    for task in tasks:
        if task.fence > change.index:
            after += 1
        else:
            before += 1
    return before > 0 and after > 0
