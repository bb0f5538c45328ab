"""Commands that finish attempts: status reports from agents, and stops ordered by the leader."""

from functools import partial
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from trimast.master.registry.checkpoints.resumption import record_end
from trimast.master.registry.command import Commit
from trimast.master.registry.job_commands.adoption import defer_kill
from trimast.master.registry.job_commands.ranges import (
    describe_member,
    find_result,
    give_up_followers,
    settle_range,
    withdraw_followers,
)
from trimast.master.registry.jobs.attempts import Attempt, EndReason
from trimast.master.registry.jobs.command import JobCommand, format_numbers, weight_of
from trimast.master.registry.jobs.end_reasons import (
    TAG_MOVED,
    abandon_task,
    describe_attempt,
    describe_unreported,
    explain_loss,
)
from trimast.master.registry.jobs.history import note_attempt, record_health
from trimast.master.registry.jobs.images import record_digest
from trimast.master.registry.jobs.lifecycle import (
    NEVER_AGAIN,
    NEVER_STARTED,
    AttemptOutcome,
    FinishedAttempt,
    Result,
    next_step,
    outcome_of,
    reset_gang,
    stop_all,
    stop_task,
)
from trimast.master.registry.jobs.records import HoldCause, Instance, JobRecord, StopReason
from trimast.master.registry.jobs.version_targets import move_to_version
from trimast.master.registry.jobs.volumes import note_written
from trimast.master.registry.outcome import Applied, Outcome, refused
from trimast.master.registry.records import Account, TaskRecord
from trimast.master.registry.results.needs import is_copied
from trimast.master.registry.services.surges import abandon_outgoing
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId, JobName, TaskKey
from trimast.model.jobs.gangs import NODE_LOST_EXIT_CODE
from trimast.model.jobs.info import JOBS, InstanceId, task_id_of
from trimast.model.jobs.ranges import RangeResult
from trimast.model.refusal import RefusalReason
from trimast.model.releases import FeatureGate
from trimast.model.resources import Resources
from trimast.model.status_update import NO_SUMMARY, StatusReason, StatusUpdate
from trimast.model.task_lifecycle import NEXT_STATES, TaskState

FAILURES_MAX: Final = 100
_MEMBERS_PER_REPORT: Final = 4
"""So many successes in a range cost as much as one report."""


class _Changes(Struct):
    """The parts of an outcome, while they are gathered; see `Applied`."""

    freed: list[tuple[AgentId, Account, Resources]] = field(default_factory=list)
    stopped: list[TaskRecord] = field(default_factory=list)
    taken: list[StatusUpdate] = field(default_factory=list)
    heirs: list[TaskRecord] = field(default_factory=list)
    ranges: list[tuple[TaskRecord, RangeResult]] = field(default_factory=list)


class UpdateInstanceStatuses(JobCommand):
    """Records the newest state of several job tasks. These need no acknowledgement.

    Attributes:
        expects_copies: Whether another agent may be able to copy results from this one, so that
            their jobs wait for that.
    """

    updates: tuple[StatusUpdate, ...]
    expects_copies: bool = False

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        changes = _Changes()
        for update in self.updates:
            task = state.tasks.get(TaskKey(JOBS, update.task_id))
            if task is not None and task.fence == update.fence and _is_new(state, task, update):
                self._take(state, task, replace(update, agent_id=task.agent_id), commit, changes)
        return Applied(
            freed_on=tuple(changes.freed),
            tasks=tuple(changes.stopped),
            reports=tuple(changes.taken),
            began=tuple(changes.heirs),
            ranges=tuple(changes.ranges),
        )

    def _take(
        self,
        state: RegistryState,
        task: TaskRecord,
        update: StatusUpdate,
        commit: Commit,
        changes: _Changes,
    ) -> None:
        result = None if task.open_range is None else find_result(task, update)
        if update.range_result is not None:
            update = replace(update, range_result=None)
        if update.state is TaskState.KILLED and task.kill is None and _is_unhealthy(task, update):
            update = _as_health_failure(task, update)
        has_right_image = record_digest(state, task, update, commit.at_ms)
        is_image_rejected = not has_right_image and update.state is TaskState.FINISHED
        if is_image_rejected:
            update = replace(update, state=TaskState.FAILED, exit_code=None, message=TAG_MOVED)
        own_update = update
        if result is not None and result.runs:
            own_update = describe_member(update, result.runs[0])
        changes.taken.append(own_update)
        record_health(state, task, update)
        note_written(state, task, update.state)
        if self.expects_copies and _leaves_files(state, update, result):
            _await_copies(state, task, commit.at_ms)
        if update.state.is_terminal:
            _drop_task(state, task, update, result, commit.at_ms, changes)
            changes.stopped += _finish_attempt(
                state, task, own_update, commit.at_ms, is_image_rejected=is_image_rejected
            )
            return
        state.jobs.begin(task.instance_id)
        running = replace(
            task,
            state=update.state,
            latest=replace(update, uuid=b"", task_id=task.info.task_id, fence=task.fence),
            sequence=max(task.sequence, update.sequence),
            may_lack_reports=False,
            open_range=task.open_range if result is None else None,
        )
        if _starts_clock(state, task, update):
            running = replace(running, running_since_ms=commit.clock_ms)
        state.replace_task(running)
        if result is not None:
            settle_range(state, task, result, commit.at_ms)
            changes.ranges.append((task, result))
        if not has_right_image:
            changes.stopped += _restart(state, running, commit)

    def __str__(self) -> str:
        return ", ".join(f"task {update.task_id} is {update.state}" for update in self.updates)

    @property
    def weight(self) -> int:
        results = filter(None, (update.range_result for update in self.updates))
        runs = [run for result in results for run in result.runs]
        successes = sum(run.has_succeeded for run in runs)
        reports = len(self.updates) + len(runs) - successes
        return weight_of(reports + successes // _MEMBERS_PER_REPORT)

    @property
    def since(self) -> int:
        return FeatureGate.KEEP_RESULTS if self.expects_copies else self.SINCE


def _drop_task(
    state: RegistryState,
    task: TaskRecord,
    update: StatusUpdate,
    result: RangeResult | None,
    at_ms: int,
    changes: _Changes,
) -> None:
    """Remove a task that has terminated, and free its resources unless another task takes them."""
    if task.open_range is not None and not task.open_range.is_given_up and result is None:
        job = state.jobs.records[task.instance_id.job]
        state.jobs.put(give_up_followers(state, job, task.key), at_ms)
    next_id = state.next_of.get(update.task_id)
    released = state.drop_task(task, update)
    heir = None
    if result is not None:
        heir, failures = settle_range(state, task, result, at_ms)
        changes.ranges.append((task, result))
        for follower, run in failures:
            failure = describe_member(replace(update, task_id=follower.info.task_id), run)
            changes.taken.append(failure)
            changes.stopped += _finish_attempt(state, follower, failure, at_ms)
    if heir is not None:
        changes.heirs.append(heir)
        if heir.kill is not None:
            changes.stopped.append(heir)
    elif next_id is None:
        changes.freed.append((task.agent_id, task.account, released))
    elif update.state is TaskState.FINISHED:  # Otherwise the agent returns the prefetched task.
        state.jobs.begin(state.tasks[TaskKey(JOBS, next_id)].instance_id)


def _is_empty(state: RegistryState, update: StatusUpdate) -> bool:
    """Return whether the agent has found that a task has left nothing that needs a holder."""
    summary = update.summary or NO_SUMMARY
    return summary.is_silent and state.follows(FeatureGate.KEEP_RESULTS)


def _leaves_files(state: RegistryState, update: StatusUpdate, result: RangeResult | None) -> bool:
    """Return whether an update may end an instance with files that get a second holder."""
    if result is not None and result.runs:
        return not all(run.is_silent for run in result.runs)
    if update.state is TaskState.FINISHED:
        return not _is_empty(state, update)
    return update.state is TaskState.FAILED and state.follows(FeatureGate.COPY_LAST_ATTEMPTS)


def _is_worth_copying(state: RegistryState, job: JobRecord, record: Attempt) -> bool:
    """Return whether the last attempt of an instance without success gets a second holder."""
    if not state.follows(FeatureGate.COPY_LAST_ATTEMPTS) or not is_copied(state, job):
        return False
    # What has filled one disk would fill the next.
    has_exited = record.exit_code is not None or record.signal is not None
    return has_exited and not (record.is_stored or record.is_rejected_for_disk)


def _has_crash_log(state: RegistryState, job: JobRecord, record: Attempt) -> bool:
    """Return whether the end of the output of a service's attempt gets a second holder."""
    if not job.info.policy.is_service or not state.follows(FeatureGate.COPY_LAST_ATTEMPTS):
        return False
    has_exited = record.exit_code is not None or record.signal is not None
    return has_exited and record.has_own_failure


def _await_copies(state: RegistryState, task: TaskRecord, at_ms: int) -> None:
    """Keep the job of a task from finishing before the result has a second holder."""
    job = state.jobs.records.get(task.instance_id.job)
    if job is None or job.awaits_copies or job.ended_at_ms is not None or task.fence < job.index:
        return
    if is_copied(state, job) and not job.info.run.store:
        state.jobs.put(replace(job, awaits_copies=True), at_ms)


def _restart(state: RegistryState, task: TaskRecord, commit: Commit) -> tuple[TaskRecord, ...]:
    """Stop a task unless it has been replaced, and return the tasks to kill."""
    instance_id = task.instance_id
    instance = state.jobs.instance(instance_id.job, instance_id.number)
    if instance is None or instance.attempt != instance_id.attempt:
        return ()
    stop = StopInstances(instance_id.job, (instance_id.number,), StopReason.IMAGE_CHANGED)
    outcome = stop.apply(state, commit)
    if isinstance(outcome, Applied):
        return outcome.tasks
    return ()


def _is_new(state: RegistryState, task: TaskRecord, update: StatusUpdate) -> bool:
    # An update from a master about a task that is missing on its agent has no sequence number.
    is_newer = update.sequence > task.sequence or not update.sequence
    if update.state is task.state is TaskState.STARTING:  # It waits for another reason now.
        return is_newer and state.follows(FeatureGate.REPEAT_STARTING)
    return is_newer and update.state in NEXT_STATES[task.state]


def _starts_clock(state: RegistryState, task: TaskRecord, update: StatusUpdate) -> bool:
    """Return whether a time limit or `min_healthy_time` begins to count with this update."""
    if update.state is not TaskState.RUNNING or task.state is TaskState.RUNNING:
        return False
    if task.info.max_completion_ms is not None:
        return True
    job = state.jobs.records.get(task.instance_id.job)
    return job is not None and job.info.policy.is_service


def _is_unhealthy(task: TaskRecord, update: StatusUpdate) -> bool:
    return update.healthy is False or (task.latest is not None and task.latest.healthy is False)


def _as_health_failure(task: TaskRecord, update: StatusUpdate) -> StatusUpdate:
    """Convert the kill with which an agent ends an unhealthy task into a failure."""
    message = "its health check has failed"
    latest = task.latest
    if latest is not None and latest.healthy is False and latest.message:
        message += f" ({latest.message})"
    message += f": {update.message}"
    return replace(update, state=TaskState.FAILED, message=message, healthy=False)


def _finish_attempt(
    state: RegistryState,
    task: TaskRecord,
    update: StatusUpdate,
    at_ms: int,
    *,
    is_image_rejected: bool = False,
) -> list[TaskRecord]:
    """Record a finished attempt and return the tasks that must be stopped as a result."""
    instance_id = task.instance_id
    name = instance_id.job
    number = instance_id.number
    attempt = instance_id.attempt
    job = state.jobs.records.get(name)
    instance = state.jobs.instance(name, number)
    if job is None or task.fence < job.index:
        return []  # It belongs to an earlier job with the same name.
    describe = partial(describe_attempt, state, task, update, is_image_rejected=is_image_rejected)
    if instance is None:  # Another attempt has produced the result.
        latest = state.jobs.attempts.latest(name, number)
        if state.follows(FeatureGate.MEASURE_RUNS):
            state.jobs.attempts.revise(
                name, describe(AttemptOutcome.KILLED, StopReason.DONE, at_ms)
            )
        elif latest is not None and latest.attempt < attempt:
            record = describe(AttemptOutcome.KILLED, StopReason.DONE, at_ms)
            state.jobs.attempts.add_earlier(name, record)
        return []
    outcome = outcome_of(
        update, is_killed_by_user=task.kill is not None and instance.stopping is None
    )
    finished = FinishedAttempt(
        outcome, task.agent_id, state.clock_ms - task.launched_clock_ms, state.clock_ms
    )
    if instance.outgoing is not None and instance.outgoing.attempt == attempt:
        reason = None if task.kill is None else instance.outgoing.reason
        record = describe(outcome, reason, at_ms)
        state.jobs.attempts.add_earlier(name, record)
        state.jobs.put(note_attempt(job, instance.outgoing.version, record), at_ms)
        state.jobs.set_instance(name, number, instance.without_outgoing())
        return []
    record = describe(outcome, instance.stopping, at_ms)
    # A failure without a known cause uses up a retry, since it might otherwise repeat forever.
    is_loss = outcome is AttemptOutcome.LOST or update.reason is StatusReason.EXECUTOR_TERMINATED
    if is_loss:
        if record.reason is EndReason.LOST:
            reason_of_loss = explain_loss(update, is_inherited=state.is_inherited(task))
            record = replace(record, reason=reason_of_loss)
        finished = replace(finished, reason=record.reason)
    elif message := _explain_requeue(state, job, record):
        record = replace(record, reason=EndReason.REQUEUED, exit_code=None, message=message)
        finished = replace(finished, reason=record.reason)
    if is_copied(state, job) and record.is_only_on_agents and _is_empty(state, update):
        record = replace(record, changed_holders=())
    if record.last_error_line and record.is_success:
        state.jobs.attempts.keep_warning(name, record.last_error_line)
    summary = update.summary or NO_SUMMARY
    calls = summary.calls
    if attempt != instance.attempt or not instance.is_running:
        if attempt == instance.attempt and summary.checkpoint is not None:
            # It was given up, but has no successor yet whose work it could overwrite.
            record_end(state, job, record, fence=task.fence, taken=summary.checkpoint)
        return _finish_replaced_attempt(
            state, job.counting_calls(number, calls), instance, record, at_ms, fence=task.fence
        )

    # This is the current attempt, so it decides what happens to the instance.
    if (
        finished.outcome is AttemptOutcome.INVALID
        and job.info.policy.is_service
        and not job.is_updating
    ):
        error = update.message or "its task is invalid"
        job = job.with_hold(HoldCause.INVALID_TASK, error)
    step = next_step(job.info, number, instance, finished)
    # A rolling update rolls back instead, and a surge keeps the attempt that still serves.
    is_final = record.reason is EndReason.FILE_OMITTED or (
        record.reason is EndReason.EXITED and record.exit_code in job.info.policy.final_exit_codes
    )
    if is_final and not job.is_updating and instance.outgoing is None:
        step = Result.FAILED
    if outcome not in NEVER_STARTED:
        job = note_attempt(job, instance.version, record)
        state.jobs.attempts.add(name, record)
    elif not instance.is_prefetched:
        state.jobs.attempts.add_earlier(name, record)
    if isinstance(step, Instance) and not instance.is_prefetched:
        was_declined = outcome is AttemptOutcome.DECLINED and instance.stopping is None
        step = _with_restart_reason(step, record.message, was_declined=was_declined)
    if step is Result.DONE:
        job = job.counting_calls(number, calls).with_success(number, task.fence)
    elif step is Result.FAILED and _keeps_failure(job, number, instance):
        job = job.counting_calls(number, calls)
        job = fail(job, record, is_invalid=finished.outcome is AttemptOutcome.INVALID)
    elif instance.stopping is StopReason.WITHDRAWN:
        job = job.counting_calls(number, calls).withdrawing(number)
    elif job.cancelled or number >= job.info.count or step is Result.FAILED:
        job = job.counting_calls(number, calls).without_result(number)
    elif job.info.policy.is_service and step.failures > instance.failures:
        step = replace(step, last_failure=record.message)

    # The instance stays open only if it gets another attempt.
    is_wanted = not (job.cancelled or job.withdrawn >> number & 1) and number < job.info.count
    waiting: Instance | None = None
    stopped: list[TaskRecord] = []
    if isinstance(step, Instance) and is_wanted:
        waiting = step
    else:
        stopped = abandon_outgoing(state, name, number)
        if (
            not record.is_success
            and outcome not in NEVER_STARTED
            and _is_worth_copying(state, job, record)
        ):
            state.jobs.attempts.add(name, replace(record, changed_holders=record.holders))
    if waiting is not None and _has_crash_log(state, job, record):
        state.jobs.attempts.add(name, replace(record, changed_holders=record.holders))
    state.jobs.set_instance(name, number, waiting)
    if job.info.policy.is_gang and waiting is not None and instance.stopping is None:
        job = reset_gang(state.jobs, job)
        stopped = stop_all(state, job, StopReason.GANG)
    record_end(state, job, record, fence=task.fence, taken=summary.checkpoint)
    state.jobs.put(job, at_ms)
    return stopped


def _explain_requeue(state: RegistryState, job: JobRecord, record: Attempt) -> str | None:
    """Return why an attempt has asked for another one, or None if it has not."""
    # A script may also ask for it in its handler for the signal of the time limit.
    if not record.exit_code or record.reason not in (EndReason.EXITED, EndReason.TIME_LIMIT):
        return None
    has_lost_node = job.info.policy.has_nodes and record.exit_code == NODE_LOST_EXIT_CODE
    if has_lost_node and record.reason is EndReason.EXITED:
        return "it has lost another node"
    is_requeue_code = record.exit_code == job.info.run.traits.requeue_exit_code
    if is_requeue_code and state.follows(FeatureGate.REQUEUE_SCRIPTS):
        return "it has requeued itself"
    return None


def _keeps_failure(job: JobRecord, number: int, instance: Instance) -> bool:
    """Return whether a failure is the result. A cancelled instance usually ends without one."""
    is_cancelled = bool(job.cancelled) or instance.stopping is StopReason.WITHDRAWN
    return job.info.policy.is_at_most_once or not (is_cancelled or number >= job.info.count)


def _finish_replaced_attempt(
    state: RegistryState,
    job: JobRecord,
    instance: Instance,
    record: Attempt,
    at_ms: int,
    *,
    fence: int,
) -> list[TaskRecord]:
    """Handle an attempt that was replaced while its agent was unreachable.

    If it succeeded after all, the instance is done and the replacement is stopped.
    """
    if not record.is_success or job.info.policy.is_service or job.info.policy.is_gang:
        if state.follows(FeatureGate.MEASURE_RUNS):
            state.jobs.attempts.revise(job.info.name, record)
        return []
    replacement = task_id_of(job.info.name, record.number, instance.attempt)
    state.jobs.attempts.add(job.info.name, record)
    stopped: list[TaskRecord] = []
    if instance.is_running:
        job = give_up_followers(state, job, TaskKey(JOBS, replacement))
        stopped.append(abandon_task(state, replacement, StopReason.DONE))
    state.jobs.set_instance(job.info.name, record.number, None)
    record_end(state, job, record, fence=fence)
    state.jobs.put(job.with_success(record.number, fence), at_ms)
    return stopped


def fail(job: JobRecord, failure: Attempt, *, is_invalid: bool) -> JobRecord:
    job = replace(
        job,
        failed=job.failed | 1 << failure.number,
        failures=(*job.failures, failure)[-FAILURES_MAX:],
    )
    if job.cancelled:
        return job
    if is_invalid:
        return replace(job, cancelled=failure.message)
    if job.number_failed > job.info.policy.max_failed:
        return replace(job, cancelled=f"{job.number_failed} instances have failed")
    return job


class StopInstances(JobCommand):
    """Stops the running attempts of instances, which restart unless they are cancelled.

    Attributes:
        version: The version to which a rollout moves them, even if they are not running, or 0 to
            keep theirs.
    """

    job: JobName
    numbers: tuple[int, ...]
    reason: StopReason
    version: int = 0

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        job = state.jobs.records.get(self.job)
        if job is None:
            return refused(RefusalReason.JOB_UNKNOWN, self.job)
        stopped: list[TaskRecord] = []
        is_withdrawn = self.reason is StopReason.WITHDRAWN
        has_fixed_count = job.info.policy.is_service and not job.info.policy.is_on_every_agent
        if is_withdrawn and (has_fixed_count or job.info.policy.is_gang or job.schedule):
            return refused(RefusalReason.INVALID, f"{self.job} can be cancelled only as a whole")
        if self.reason is StopReason.MOVED and job.info.policy.is_at_most_once:
            return refused(RefusalReason.INVALID, f"{self.job} {NEVER_AGAIN}")
        gives_up = is_withdrawn or self.reason is StopReason.LOST
        claimed = withdraw_followers(state, job, self.numbers) if is_withdrawn else set()
        numbers = tuple(number for number in self.numbers if number not in claimed)
        for number in move_to_version(state.jobs, job, numbers, self.version):
            if job.cancelled or number >= job.info.count:
                stopped += abandon_outgoing(state, self.job, number)
            instance = state.jobs.instance(self.job, number)
            if instance is None:
                is_idle = job.is_unstarted(number)
            else:
                is_idle = not instance.is_running
            if is_withdrawn and is_idle:
                state.jobs.set_instance(self.job, number, None)
                job = job.withdrawing(number)
                continue
            if instance is None or (instance.stopping is not None and not gives_up):
                continue
            if not instance.is_running:
                # It was waiting for a retry, which will not come.
                if job.cancelled or number >= job.info.count:
                    state.jobs.set_instance(self.job, number, None)
                    job = job.without_result(number)
                continue
            task = state.task_of_instance(self.job, number)
            stopped.append(stop_task(state, task.info.task_id))
            if self.reason is StopReason.LOST:
                job = give_up_attempt(state, job, number, instance, task)
            else:
                stopping = replace(instance, stopping=self.reason)
                state.jobs.set_instance(self.job, number, stopping)
        if job.info.policy.is_gang and stopped and not job.cancelled:
            job = reset_gang(state.jobs, job)
            stopped += stop_all(state, job, StopReason.GANG)
        state.jobs.put(job, commit.at_ms)
        return Applied(tasks=tuple(stopped))

    def __str__(self) -> str:
        return f"stop instances {format_numbers(self.numbers)} of job {self.job}: {self.reason}"

    @property
    def weight(self) -> int:
        return weight_of(len(self.numbers))


def can_await_successor(state: RegistryState, attempt: InstanceId) -> bool:
    """Return whether an attempt on an absent agent stays wanted until its successor starts.

    Any other attempt is given up after `lost_after`: it is stopping or replaced anyway, it has not
    begun, it is a range, or no successor could start beside it.
    """
    job = state.jobs.records.get(attempt.job)
    instance = state.jobs.instance(attempt.job, attempt.number)
    if (
        job is None
        or instance is None
        or not state.follows(FeatureGate.KEEP_ATTEMPTS_UNTIL_SUCCESSOR)
    ):
        return False
    if job.info.policy.is_gang or job.info.policy.is_at_most_once or job.has_mixed_versions:
        return False
    if job.info.policy.is_on_every_agent:
        return False
    if job.cancelled or attempt.number >= job.info.count or instance.attempt != attempt.attempt:
        return False
    if not instance.is_running or instance.is_prefetched or instance.outgoing is not None:
        return False
    task = state.task_of_instance(attempt.job, attempt.number)
    if task.open_range is not None:
        return False
    # After a retry with more memory, the quota of the attempt is too small for its successor.
    return task.kill is None and task.info.resources.covers(job.info.run.template.resources)


def give_up_attempt(
    state: RegistryState,
    job: JobRecord,
    number: int,
    instance: Instance,
    task: TaskRecord,
) -> JobRecord:
    """Reschedule the instance of a lost task and return the updated job.

    The old task may still be running, so it stays in the registry with a kill request. See
    `adoption.py` for what happens if its agent returns.
    """
    if task.kill is None:
        outcome = AttemptOutcome.LOST
        message = "its agent was lost"
    else:
        outcome = AttemptOutcome.KILLED
        message = "it was killed, and its agent was lost"
    lost = FinishedAttempt(
        outcome, task.agent_id, state.clock_ms - task.launched_clock_ms, state.clock_ms
    )
    if outcome is AttemptOutcome.LOST:
        lost = replace(lost, reason=EndReason.LOST)
    step = next_step(job.info, number, instance, lost)
    job = give_up_followers(state, job, task.key)
    state.jobs.set_instance(job.info.name, number, None)
    record = replace(describe_unreported(state, task, StopReason.LOST), message=message)
    state.jobs.attempts.add(job.info.name, record)
    record_end(state, job, record, fence=task.fence)
    if step is Result.FAILED and _keeps_failure(job, number, instance):
        return fail(job, record, is_invalid=False)
    if instance.stopping is StopReason.WITHDRAWN:
        return job.withdrawing(number)
    if number >= job.info.count or job.cancelled:
        return job.without_result(number)
    assert isinstance(step, Instance)
    step = _with_restart_reason(step, "its agent was lost", was_declined=False)
    if outcome is AttemptOutcome.LOST and not instance.is_prefetched and task.open_range is None:
        step = defer_kill(state, job, task, step)
    state.jobs.set_instance(job.info.name, number, step)
    return job


def _with_restart_reason(instance: Instance, reason: str, *, was_declined: bool) -> Instance:
    return replace(instance, restart_reason=reason, was_declined=was_declined)
