"""Claims the followers of ranges, and records what has become of them.

A follower has no open instance. It stays among the instances to start `again`, so it is shown as
waiting, and `JobsState.claimed` keeps other tasks from starting it. The claim ends in one of two
ways. With a `RangeResult`, the followers that have never started keep their attempt numbers.
Without one, any follower may have started, so each needs a new attempt.
"""

from collections.abc import Collection, Iterable
from itertools import pairwise
from typing import Final, NamedTuple

from msgspec.structs import replace

from trimast.master.registry.jobs.attempts import Attempt, EndReason
from trimast.master.registry.jobs.bit_sets import bits_of, numbers_in
from trimast.master.registry.jobs.lifecycle import stop_task
from trimast.master.registry.jobs.records import Instance, JobRecord, StopReason
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.results.needs import is_copied
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JOBS, TaskKey
from trimast.model.jobs.info import InstanceId, task_id_of
from trimast.model.jobs.ranges import SUCCESS_MESSAGE, MemberRun, OpenRange, RangeResult
from trimast.model.jobs.results import Upload
from trimast.model.status_update import RunSummary, StatusReason, StatusUpdate
from trimast.model.task_lifecycle import TaskState

_INHERITED_STOPS: Final = {StopReason.PREEMPTED, StopReason.DRAINED, StopReason.UPDATED}
"""The stops that concern the resources or the version of a task, and not one instance."""
_STATES_OF_MEMBERS: Final = {TaskState.FINISHED, TaskState.FAILED, TaskState.LOST}
_REASONS_WITHOUT_START: Final = {
    StatusReason.CONTAINER_LAUNCH_FAILED,
    StatusReason.TASK_KILLED_DURING_LAUNCH,
}


class Settled(NamedTuple):
    """The followers of a range that have become open instances.

    Attributes:
        heir: The new task of the one that still has the sandbox, or None.
        failures: Those that have ended without success, and whose attempts must be finished. Their
            tasks are not in the registry.
    """

    heir: TaskRecord | None
    failures: tuple[tuple[TaskRecord, MemberRun], ...] = ()


def claim_followers(
    state: RegistryState, job: JobRecord, task: TaskRecord, followers: Collection[int]
) -> tuple[JobRecord, TaskRecord]:
    """Make a new task a range with those followers that are still free, and return both records."""
    policy = job.info.policy
    is_array = not (policy.is_service or policy.is_gang or policy.is_at_most_once)
    # Every follower shares the attempt number, which must be one that none of them has had.
    if not is_array or job.has_mixed_versions or task.instance_id.attempt != job.first_attempt:
        return job, task
    wanted = bits_of([number for number in followers if number < job.info.count])
    job = job.skipping_to(wanted.bit_length())
    free = wanted & job.again & ~state.jobs.claimed.get(job.info.name, 0)
    if free:
        task = replace(task, open_range=OpenRange(tuple(numbers_in(free))))
        state.replace_task(task)
    return job, task


def withdraw_followers(state: RegistryState, job: JobRecord, numbers: Iterable[int]) -> set[int]:
    """Have claimed instances withdrawn once it is known whether they run, and return them."""
    keys = list(state.jobs.ranges.get(job.info.name, ()))
    wanted = set(numbers) if keys else set()
    claimed: set[int] = set()
    for task in map(state.tasks.__getitem__, keys):
        assert task.open_range is not None
        if found := wanted.intersection(task.open_range.followers):
            withdrawn = tuple(sorted(found.union(task.open_range.withdrawn)))
            open_range = replace(task.open_range, withdrawn=withdrawn)
            state.replace_task(replace(task, open_range=open_range))
            claimed |= found
    return claimed


def give_up_followers(state: RegistryState, job: JobRecord, key: TaskKey) -> JobRecord:
    """Let the followers of a task, if it has any, wait for new attempts. Return the job."""
    task = state.tasks[key]
    open_range = task.open_range
    if open_range is None or open_range.is_given_up:
        return job
    state.replace_task(replace(task, open_range=replace(open_range, is_given_up=True)))
    for number in open_range.withdrawn:
        job = job.withdrawing(number)
    if job.cancelled or open_range.followers[-1] >= job.info.count:
        return job.starting_at(job.highest_attempt + 1)  # Not all of them may be open.
    waiting = Instance(task.instance_id.attempt, is_running=False, version=job.version)
    numbers = sorted(set(open_range.followers).difference(open_range.withdrawn))
    for number in numbers:
        state.jobs.set_instance(job.info.name, number, waiting)
    return replace(job, again=job.again & ~bits_of(numbers))


def find_result(task: TaskRecord, update: StatusUpdate) -> RangeResult | None:
    """Return what an update proves about the members of a range, or None."""
    assert task.open_range is not None
    result = update.range_result
    if result is None:
        is_refused = update.state in (TaskState.DROPPED, TaskState.ERROR)
        if is_refused or update.reason in _REASONS_WITHOUT_START:
            return RangeResult()
        return None
    members = (task.instance_id.number, *task.open_range.followers)
    done = len(result.runs)
    if done > len(members) or (done and update.state is not TaskState.FINISHED):
        return None
    if not all(run.state in _STATES_OF_MEMBERS for run in result.runs):
        return None
    if result.heir is not None and members[done : done + 1] != (result.heir,):
        return None
    return result


def describe_member(update: StatusUpdate, run: MemberRun) -> StatusUpdate:
    """Return the update of a range with the outcome and the figures of one member."""
    summary = RunSummary(
        run.run_ms, run.peak_memory_bytes, run.cpu_ms, upload=run.upload, is_silent=run.is_silent
    )
    update = replace(update, timestamp_ms=run.ended_at_ms, summary=summary)
    if run.has_succeeded:
        return update
    reason = StatusReason.AGENT_RESTARTED
    if run.state is TaskState.FAILED:
        reason = StatusReason.COMMAND_EXECUTOR_FAILED
    return replace(update, state=run.state, reason=reason, message=run.message)


def settle_range(
    state: RegistryState, task: TaskRecord, result: RangeResult, at_ms: int
) -> Settled:
    """Record the result of a range whose claim has just ended.

    The first member is left to the caller. It is still open, so the job cannot finish here.
    """
    open_range = task.open_range
    assert open_range is not None
    heir = _add_heir(state, task, result, at_ms)
    if open_range.is_given_up:
        return Settled(heir)
    name = task.instance_id.job
    job = state.jobs.records[name]
    started = list(open_range.followers[: max(0, len(result.runs) - 1)])
    needs_no_holder = is_copied(state, job)
    failures: list[tuple[TaskRecord, MemberRun]] = []
    for number, (before, run) in zip(started, pairwise(result.runs), strict=True):
        if not run.has_succeeded:
            follower = _describe_follower(task, number, _bound_end_ms(task, before, at_ms))
            _open_instance(state, job, task, number)
            failures.append((follower, run))
            continue
        record = _describe_success(task, number, run, at_ms)
        if run.is_silent and needs_no_holder and not record.is_stored:
            record = replace(record, changed_holders=())
        state.jobs.attempts.add(name, record)
        if job.input_changes:
            changes = (change.with_success(number, task.fence) for change in job.input_changes)
            job = replace(job, input_changes=tuple(changes))
    job = replace(job, done=job.done + len(started) - len(failures))
    if heir is not None:
        started.append(heir.instance_id.number)
        if _open_instance(state, job, task, heir.instance_id.number).stopping is not None:
            heir = stop_task(state, heir.info.task_id)
    job = replace(job, again=job.again & ~bits_of(started))
    for number in sorted(set(open_range.withdrawn).difference(started)):
        job = job.withdrawing(number)
    state.jobs.put(job, at_ms)
    return Settled(heir, tuple(failures))


def _describe_success(task: TaskRecord, number: int, run: MemberRun, at_ms: int) -> Attempt:
    return Attempt(
        number=number,
        attempt=task.instance_id.attempt,
        agent_id=task.agent_id,
        reason=EndReason.EXITED,
        ended_at_ms=_bound_end_ms(task, run, at_ms),
        run_ms=run.run_ms,
        exit_code=0,
        peak_memory_bytes=run.peak_memory_bytes,
        cpu_ms=run.cpu_ms,
        message=SUCCESS_MESSAGE,
        is_stored=run.upload is Upload.STORED,
    )


def _bound_end_ms(task: TaskRecord, run: MemberRun, at_ms: int) -> int:
    return min(at_ms, max(task.launched_at_ms, run.ended_at_ms))


def _add_heir(
    state: RegistryState, task: TaskRecord, result: RangeResult, at_ms: int
) -> TaskRecord | None:
    """Give the resources of a finished range to the follower that still has its sandbox."""
    if result.heir is None or not result.runs:
        return None
    assert task.open_range is not None
    heir = _describe_follower(task, result.heir, _bound_end_ms(task, result.runs[-1], at_ms))
    if heir.key in state.tasks:
        assert task.open_range.is_given_up  # A later job has the name, and the attempt number.
        return None
    state.add_task(heir)
    return heir


def _describe_follower(task: TaskRecord, number: int, launched_at_ms: int) -> TaskRecord:
    assert task.open_range is not None
    instance_id = InstanceId(task.instance_id.job, number, task.instance_id.attempt)
    task_id = task_id_of(instance_id.job, instance_id.number, instance_id.attempt)
    return TaskRecord(
        JOBS,
        replace(task.info, task_id=task_id, name=f"{instance_id.job}.{instance_id.number}"),
        fence=task.fence,
        launched_at_ms=launched_at_ms,
        launch_skew_ms=task.launch_skew_ms,
        kill=task.kill if task.open_range.is_given_up else None,
        role=task.role,
        job_instance=instance_id,
        has_shared_mounts=task.has_shared_mounts,
    )


def _open_instance(state: RegistryState, job: JobRecord, task: TaskRecord, number: int) -> Instance:
    """Open the instance of a follower that has started. A stop of the range may apply to it."""
    assert task.open_range is not None
    first = state.jobs.instances[job.info.name][task.instance_id.number]
    stopping: StopReason | None = None
    if number in task.open_range.withdrawn:
        stopping = StopReason.WITHDRAWN
    elif job.cancelled or number >= job.info.count:
        stopping = StopReason.CANCELLED
    elif first.stopping in _INHERITED_STOPS:
        stopping = first.stopping
    elif task.fence < job.restart_before:
        stopping = StopReason.RESTARTED
    instance = Instance(first.attempt, stopping=stopping, version=first.version)
    state.jobs.set_instance(job.info.name, number, instance)
    return instance
