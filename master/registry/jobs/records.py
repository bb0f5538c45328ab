"""The immutable records of jobs."""

from collections.abc import Iterable, Iterator
from enum import StrEnum
from struct import Struct
from typing import Final

from msgspec.structs import astuple, replace

from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.jobs.attempts import Attempt
from trimast.master.registry.jobs.bit_sets import numbers_in
from trimast.model.command import CommandInfo, Uri
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.names import name_of
from trimast.model.jobs.results import job_prefix
from trimast.model.status_update import CallCounts
from trimast.model.value import Value

_SHOWN_CHARS: Final = 100
"""How many characters of the command are kept in a job's result."""
CALLS: Final = Struct("<II")


class HoldCause(StrEnum):
    """Why a job is held. `JobRecord.held` only describes that to people."""

    USER = "user"
    INTERNAL_ERROR = "internal_error"
    """A command of the leader about the job has raised."""
    RESTORE = "restore"
    PERMISSIONS = "permissions"
    """The owner of a cron job may no longer run it."""
    INVALID_TASK = "invalid_task"


class JobState(StrEnum):
    """The state of a job, which is derived from its record and never stored."""

    WAITING = "waiting"
    RUNNING = "running"
    DONE = "done"
    FAILED = "failed"
    CANCELLED = "cancelled"


class StopReason(StrEnum):
    """Why the masters stopped an attempt. None of these counts as a failure."""

    LOST = "lost"
    DRAINED = "drained"
    MOVED = "moved"
    PREEMPTED = "preempted"
    """The attempt makes room for a job with a higher priority."""
    RESTARTED = "restarted"
    CANCELLED = "cancelled"
    WITHDRAWN = "withdrawn"
    """A user cancelled this instance alone, so it does not restart."""
    UPDATED = "updated"
    """The instance restarts with the new version of the job."""
    GANG = "gang"
    """Another instance of the gang has to restart."""
    DONE = "done"
    """An earlier attempt, on an agent that was unreachable, turned out to have succeeded."""
    IMAGE_CHANGED = "image_changed"
    SPREAD = "spread"
    """The instance moves to an agent with fewer instances; see `FeatureGate.SPREAD_SERVICES`."""


class Outgoing(Value):
    """The earlier attempt of an instance that keeps serving while a surge replaces it."""

    attempt: int
    version: int
    reason: StopReason


class ReservedRoom(Value):
    """Room for instances of a job on one agent.

    Attributes:
        held_since_ms: Since when a starving job has held the agent, on the cluster clock, or
            None if the job has preempted others.
    """

    agent_id: AgentId
    instances: int
    held_since_ms: int | None = None


class Instance(Value):
    """An open instance, which is running or waiting to be restarted.

    Attributes:
        attempt: The attempt number of the newest task. The next task gets a higher one.
        is_running: Whether the newest task has not terminated yet.
        not_before_ms: The earliest time of the next start, on the cluster clock.
        failures: The number of failures, all of which count against the job's retries.
        forgiven: The failures before a long-running attempt, which do not add to the backoff.
        losses: How many times in a row its agent was lost.
        avoid: The agents on which it failed or was lost, newest last.
        stopping: Why the masters are stopping the newest task, or None if they are not.
        version: The job's version when the newest task was started.
        is_prefetched: Whether the newest task is waiting on its agent for another one to finish.
        last_failure: How a service instance last failed. It is relevant while there are `failures`.
        restart_reason: Why the previous attempt terminated, or "" if there was none.
        outgoing: The attempt that a surge replaces, until its task has terminated.
        target: The version of its next attempt, or 0 to keep `version`; see `next_version`.
        proven_index: The log index at which a rollout last found `version` healthy here, or 0.
        was_declined: See `is_start_postponed`.
        oldest_adoptable: The first attempt of `version` that was given up with its agent, or None.
    """

    attempt: int
    is_running: bool = True
    not_before_ms: int = 0
    failures: int = 0
    losses: int = 0
    avoid: tuple[AgentId, ...] = ()
    stopping: StopReason | None = None
    version: int = 1
    forgiven: int = 0
    is_prefetched: bool = False
    last_failure: str = ""
    restart_reason: str = ""
    outgoing: Outgoing | None = None
    target: int = 0
    proven_index: int = 0
    was_declined: bool | None = None
    oldest_adoptable: int | None = None

    @property
    def is_start_postponed(self) -> bool:
        """Whether `restart_reason` is a transient error, for which an agent declined the start."""
        return bool(self.was_declined)

    @property
    def has_done_its_work(self) -> bool:
        """Whether the instance exited normally and is about to be restarted."""
        return not (self.is_running or self.failures or self.losses)

    @property
    def is_spreading(self) -> bool:
        """Whether its surge only serves to spread the service, and so may be given up."""
        return self.outgoing is not None and self.outgoing.reason is StopReason.SPREAD

    def without_outgoing(self) -> Instance:
        """Return the instance after its surge. It gives up a version that has not started yet."""
        if self.is_running:
            return replace(self, outgoing=None)
        return replace(self, outgoing=None, target=0)


class Survivor(Value, order=True):
    """A ready task of a service that is newer than the backup; see `survivors.py`."""

    job: JobName
    number: int
    attempt: int
    agent_id: AgentId
    ports: tuple[int, ...]


class DueSpan(Value, order=True):
    """Due times through which a wall clock has passed, and which therefore never run again.

    Attributes:
        skew_ms: The skew of that clock; see `registry/clock.py`.
    """

    first_ms: int
    last_ms: int
    skew_ms: int = 0


class CronState(Value):
    """The runs of a cron job.

    Attributes:
        last_due_ms: When the newest run was due, even if skipped. Initially the submission time.
        runs: The jobs that were started, oldest first.
        skipped_ms: When the last skipped run was due, or 0 if none was skipped.
        skip_reason: Why that run was skipped.
        handled: The due times that have run or were skipped. The span of the latest is last.
        skips: How many runs in a row were skipped. See `FeatureGate.COUNT_SKIPPED_RUNS`.
        succeeded_at_ms: When a run last succeeded, or 0. It is None until a run under these rules.
        past_runs: The runs before `runs` whose output can still be read, oldest first.
    """

    last_due_ms: int
    runs: tuple[JobName, ...] = ()
    skipped_ms: int = 0
    skip_reason: str = ""
    handled: tuple[DueSpan, ...] = ()
    skips: int = 0
    succeeded_at_ms: int | None = None
    past_runs: tuple[JobName, ...] = ()

    def find_handled(self, due_ms: int) -> DueSpan | None:
        spans = (span for span in self.handled if span.first_ms <= due_ms <= span.last_ms)
        return next(spans, None)


class StableVersion(Value):
    """The version of a service before a rolling update, kept for rollback."""

    number: int
    info: JobInfo


class RolloutProgress(Value):
    """The stored part of a rolling update or restart.

    Attributes:
        at_ms: The cluster time at which it began, resumed, or last proved an instance.
        began_empty: Whether the service had no instance then, so that all start the new version.
    """

    at_ms: int
    began_empty: bool = False


class VersionRecord(Value):
    """One entry in the history of a job; see `history.py`. An unknown time is None.

    Attributes:
        info: The definition as it was last in force. For the current version, see the job.
        is_proven: Whether its rollout was over without an error.
        decided_at_ms: When its rollout completed or failed.
        replaced_at_ms: When it last ceased to be the current version.
        error: Why its rollout has failed, or "".
        failures: The latest of the `failure_count` attempts that have failed, oldest first.
        first_attempt: In a batch job, the lowest attempt number that runs this version.
    """

    number: int
    info: JobInfo
    submitted_at_ms: int | None
    is_proven: bool = False
    decided_at_ms: int | None = None
    replaced_at_ms: int | None = None
    error: str = ""
    failure_count: int = 0
    failures: tuple[Attempt, ...] = ()
    first_attempt: int = 0


class ImagePin(Value):
    """The image that a tag stands for in one version of a job.

    Attributes:
        digest: Like `sha256:…`, or "" until an agent has reported one.
        has_run: An attempt has run. Local images yield no digest.
        local_id: The id of the first local image that has run, or "". Other machines may lack it.
        is_from_rollback: The image was taken from an earlier version, and not from the tag.
    """

    version: int
    digest: str = ""
    has_run: bool = False
    local_id: str = ""
    is_from_rollback: bool = False


class IdBlock(Value):
    """Consecutive numbers that a job has taken from the `IdCounter`."""

    first: int
    size: int


class InputChange(Value):
    """The reopening of a job in `input_from` after its reader had started; see `input_changes.py`.

    Attributes:
        index: The log index of the command that has reopened the job.
        done_after: A little-endian bit set of the reader's instances whose latest success had a
            higher fence.
        is_fatal: Whether the reader fails if it ends with successes on both sides.
    """

    job: JobName
    index: int
    done_after: bytes = b""
    is_fatal: bool = False

    def with_success(self, number: int, fence: int) -> InputChange:
        position, bit = divmod(number, 8)
        bits = bytearray(self.done_after.ljust(position + 1, b"\0"))
        if fence > self.index:
            bits[position] |= 1 << bit
        else:
            bits[position] &= ~(1 << bit)
        return replace(self, done_after=bytes(bits))


class JobRecord(Value):
    """A job and its progress.

    Instances below `next` are open, done, failed, withdrawn, or to be started `again`. A job array
    with a million waiting instances therefore needs no more memory than a single instance.

    Attributes:
        index: The log index of the submission.
        next: The number of the first instance that has never been started.
        done: How many instances have succeeded.
        failed: A bit set of the numbers of failed instances.
        again: A bit set of instances that have no result and must be restarted, because the job
            was retried or was cancelled while they ran. It also has the followers of ranges.
        failures: The deciding attempts of the instances that have failed last, oldest first.
        held: Why the job is held and starts nothing, or "" if it is not held.
        cancelled: Why the job was cancelled, or "" if it was not.
        restart_before: Running attempts with a lower fence must be restarted.
        highest_attempt: The highest attempt number of any task so far.
        first_attempt: The attempt number of an instance that starts for the first time or after a
            retry of the job. No earlier task of the instance has had this number.
        ended_at_ms: The wall clock time at which the job finished, or None.
        owner: The user who submitted the job or got it in a handover, or "" if unknown. The owner
            of a shared job is a team, and that user is its `submitter`.
        version: The version that the instances should run, counted from 1.
        newest_version: The last version submitted. It differs from `version` after a rollback.
        good: The version to roll back to, or None if there is no update or no such version.
        is_updating: Whether some instances may run another version or are not yet proven healthy.
        update_error: Why the last rolling update failed, or "" if it did not.
        rejected: The specification that failed. It is retried only on request, so that a script
            that submits it repeatedly does not restart the service each time.
        schedule: The state of a cron job, or None for other jobs.
        met: Dependencies that succeeded and have since been removed.
        is_run: Whether a cron job submitted this job.
        is_enrolled: Whether the registry stores the owner's permissions; see `Entry`.
        withdrawn: A bit set of the instances that were cancelled singly and are not open.
        request_id: That of the latest `SubmitJob` that took effect.
        is_cancelled_by_dependency: Whether a retry of a dependency revives the job.
        call_counts: In a job with `calls`, the counts of the deciding attempt of each instance.
        reserved: The room that it has after a preemption or a long wait.
        progress: None without a rollout, and for one that no leader has adopted yet.
        superseded: The versions of unfinished earlier updates that instances still had when the
            current update began.
        history: The recent versions of a service, or all of an updated batch job, oldest first.
        image_pins: The images of the recent versions that name a tag.
        slurm_ids: The numbers for its instances, in their order; see `slurm_ids.py`.
        updated_index: See `modify_index`. It is 0 until `info` changes.
        input_changes: The changes of its inputs that may lie between its instances.
        submit_skew_ms, end_skew_ms: The skews of its two wall times; see `registry/clock.py`.
        store_owner: The former owner in whose directory of the store its results are, or None.
        stored_hold_cause: See `hold_cause`.
        is_update_error_final: See `is_update_stopped`.
        item_bytes: The estimated memory of its items, once it was evicted from the list.
        is_first_version_unproven: Whether no task of version 1 of a service is known to have been
            healthy; see `history.py`.
        uses_home: Whether HOME is that of the owner's mapped account; see `FeatureGate`.
        is_fetched: Whether a client has received all results since the job has last finished.
        has_only_logs: `JobTraits.has_only_logs` of its submission, which `past` drops.
        awaits_copies: Whether it finishes only when its results have a second holder.
        has_kept_constraints: Whether it still has its constraints although it is in `past`.
        is_replaced: Whether a later job has taken its name, so that only its key refers to it.
    """

    info: JobInfo
    index: int
    submitted_at_ms: int
    next: int = 0
    done: int = 0
    failed: int = 0
    again: int = 0
    failures: tuple[Attempt, ...] = ()
    held: str = ""
    cancelled: str = ""
    restart_before: int = 0
    highest_attempt: int = 0
    first_attempt: int = 0
    ended_at_ms: int | None = None
    owner: str = ""
    version: int = 1
    newest_version: int = 1
    good: StableVersion | None = None
    is_updating: bool = False
    update_error: str = ""
    rejected: JobInfo | None = None
    schedule: CronState | None = None
    met: tuple[JobName, ...] = ()
    is_run: bool = False
    is_enrolled: bool = False
    withdrawn: int = 0
    request_id: str = ""
    is_cancelled_by_dependency: bool = False
    call_counts: bytes = b""
    reserved: tuple[ReservedRoom, ...] = ()
    progress: RolloutProgress | None = None
    superseded: tuple[StableVersion, ...] = ()
    history: tuple[VersionRecord, ...] = ()
    image_pins: tuple[ImagePin, ...] = ()
    slurm_ids: tuple[IdBlock, ...] = ()
    updated_index: int = 0
    input_changes: tuple[InputChange, ...] = ()
    submit_skew_ms: int = 0
    end_skew_ms: int = 0
    store_owner: str | None = None
    stored_hold_cause: HoldCause | None = None
    is_update_error_final: bool | None = None
    item_bytes: int = 0
    is_first_version_unproven: bool = False
    submitter: str = ""
    uses_home: bool = False
    is_fetched: bool = False
    has_only_logs: bool = False
    awaits_copies: bool = False
    has_kept_constraints: bool = False
    is_replaced: bool = False

    @property
    def user(self) -> str:
        """The user to whom the name of the job belongs."""
        return self.submitter or self.owner

    @property
    def submitted_clock_ms(self) -> ClusterMs:
        """The time of the submission on the cluster clock."""
        return ClusterMs(self.submitted_at_ms - self.submit_skew_ms)

    @property
    def ended_clock_ms(self) -> ClusterMs:
        """The end of a finished job on the cluster clock."""
        assert self.ended_at_ms is not None
        return ClusterMs(self.ended_at_ms - self.end_skew_ms)

    @property
    def modify_index(self) -> int:
        """A number that rises with every change of `info`, for the preconditions of updates."""
        return self.updated_index or self.index

    @property
    def earlier_versions(self) -> tuple[StableVersion, ...]:
        """The versions that instances may have until the update reaches them."""
        if self.good is None:
            return self.superseded
        return (self.good, *self.superseded)

    @property
    def has_mixed_versions(self) -> bool:
        """Whether an instance may start another version than `version`."""
        return self.progress is not None and self.good is not None

    @property
    def is_rollout_paused(self) -> bool:
        return bool(self.held or self.cancelled or self.ended_at_ms) or not self.info.count

    def is_early(self, wall_ms: int) -> bool:
        """Return whether the job has not started, and its `begin` has yet to come."""
        return not self.next and wall_ms < self.info.policy.begin_ms

    def at_version(self, version: int) -> JobRecord:
        """Return the job as the instances of an earlier version see it, or else the job itself.

        The result is for planning and starting these instances, and must never be stored.
        """
        for earlier in self.earlier_versions:
            if earlier.number == version:
                return replace(self, info=self.info.with_version_of(earlier.info), version=version)
        return self

    @property
    def result(self) -> JobRecord:
        """The record of a finished job, without its large fields."""
        program = CommandInfo(self.info.run.template.command.value[:_SHOWN_CHARS])
        template = replace(
            self.info.run.template,
            command=program,
            labels=(),
            data=b"",
            container=None,
            executor=None,
            check=None,
            health_check=None,
        )
        info = self.info.with_run(template=template, items=(), routes=None)
        info = info.with_policy(after=(), constraints=())
        counts = self.call_counts and CALLS.pack(*astuple(self.calls))
        small = replace(self, info=info, failures=self.failures[-1:], call_counts=counts)
        return replace(small, good=None, rejected=None, superseded=(), history=(), met=())

    @property
    def calls(self) -> CallCounts:
        """The calls of all instances that are done, have failed or were cancelled."""
        sums = map(sum, zip(*CALLS.iter_unpack(self.call_counts), strict=True))
        return CallCounts(*(min(total, self.info.run.calls) for total in sums))

    def counting_calls(self, number: int, calls: CallCounts) -> JobRecord:
        """Return the job with the counts of an instance's last attempt."""
        if not self.info.run.calls:
            return self
        before = self.call_counts
        begin = number * CALLS.size
        row = CALLS.pack(calls.done, calls.failed)
        counts = before[:begin].ljust(begin, b"\0") + row + before[begin + CALLS.size :]
        return replace(self, call_counts=counts)

    def without_repeated_calls(self) -> JobRecord:
        """Return the job without the counts of the instances that start `again`."""
        rows: list[bytes] = []
        for number, counts in enumerate(CALLS.iter_unpack(self.call_counts)):
            if self.again >> number & 1:
                rows.append(CALLS.pack(0, 0))
            else:
                rows.append(CALLS.pack(*counts))
        return replace(self, call_counts=b"".join(rows))

    @property
    def store_prefix(self) -> str:
        """The directory of the job in a result store."""
        owner = self.owner if self.store_owner is None else self.store_owner
        return job_prefix(owner, name_of(self.info.name), self.index, self.submitted_at_ms)

    @property
    def versions(self) -> list[JobInfo]:
        """The specifications that the job may run, also after a rollback or a retry."""
        earlier = (version.info for version in self.earlier_versions)
        return [info for info in (self.info, *earlier, self.rejected) if info is not None]

    @property
    def route_claims(self) -> set[str]:
        return {
            claim for info in self.versions if info.run.routes for claim in info.run.routes.claims
        }

    @property
    def stored_uris(self) -> list[Uri]:
        """The files on the masters that the job may need, also for a rollback or a retry."""
        uris = (uri for info in self.versions for uri in info.run.template.command.uris)
        return [uri for uri in uris if uri.is_stored]

    @property
    def earlier_uris(self) -> list[Uri]:
        """The stored files of the history, which the masters keep while they have room."""
        commands = (version.info.run.template.command for version in self.history)
        return [uri for command in commands for uri in command.uris if uri.is_stored]

    @property
    def has_results(self) -> bool:
        """Whether its successes leave results, and not logs.

        Services leave logs. So do cron runs and the jobs of engines, unless they name `outputs`.
        """
        leaves_logs = (self.is_run or self.has_only_logs) and not self.info.run.outputs
        return not (self.info.policy.is_service or leaves_logs)

    @property
    def is_set_aside(self) -> bool:
        return self.hold_cause is HoldCause.INTERNAL_ERROR

    @property
    def hold_cause(self) -> HoldCause | None:
        """Why the job is held, or None if it is not."""
        return self.stored_hold_cause if self.held else None

    def with_hold(self, cause: HoldCause, reason: str) -> JobRecord:
        return replace(self, held=reason, stored_hold_cause=cause)

    @property
    def is_update_stopped(self) -> bool:
        """Whether the last rollout has stayed where it failed, instead of rolling back."""
        return bool(self.update_error and self.is_update_error_final)

    @property
    def number_wanted(self) -> int:
        """The number of instances that it should have.

        A service on every agent withdraws the instance of an agent that leaves. Lowering `count`
        would stop the last instance instead.
        """
        if self.info.policy.is_on_every_agent:
            return self.info.count - self.withdrawn.bit_count()
        return self.info.count

    @property
    def number_failed(self) -> int:
        return self.failed.bit_count()

    @property
    def never_tried(self) -> Iterator[int]:
        """The instances without an open attempt: first those to restart, then new ones."""
        yield from numbers_in(self._again_wanted)
        new = range(self.next, self.info.count)
        if self.withdrawn:
            yield from (number for number in new if not self.withdrawn >> number & 1)
        else:
            yield from new

    @property
    def first_new(self) -> int:
        """The lowest number that has neither been started nor withdrawn."""
        skipped = self.withdrawn >> self.next
        lowest_clear_bit = ~skipped & (skipped + 1)
        return self.next + lowest_clear_bit.bit_length() - 1

    @property
    def number_skipped(self) -> int:
        """How many instances from `next` on are withdrawn."""
        return (self.withdrawn >> self.next).bit_count()

    @property
    def has_surplus(self) -> bool:
        """Whether there may be open instances beyond `count`, since it was lowered."""
        return self.next > self.info.count

    def starting_at(self, attempt: int) -> JobRecord:
        """Return the job with no attempt number below this one left, also after a retry."""
        if attempt <= self.highest_attempt:
            return self
        return replace(self, first_attempt=attempt, highest_attempt=attempt - 1)

    def with_success(self, number: int, fence: int) -> JobRecord:
        """Return the job with this instance done, by the task with this fence."""
        changes = self.input_changes
        if changes:
            changes = tuple(change.with_success(number, fence) for change in changes)
        return replace(self, done=self.done + 1, input_changes=changes)

    def count_done_after(self, change: InputChange, open_numbers: Iterable[int] = ()) -> int:
        """Return how many of the instances that are done have started after a change."""
        bits = bytearray(change.done_after)
        for number in open_numbers:
            position, bit = divmod(number, 8)
            if position < len(bits):
                bits[position] &= ~(1 << bit)
        have_no_success = self.again | self.failed | self.withdrawn
        return (int.from_bytes(bits, "little") & ~have_no_success).bit_count()

    def is_divided_by(self, change: InputChange) -> bool:
        """Return whether a finished job has successes from before and from after a change."""
        return 0 < self.count_done_after(change) < self.done

    def without_result(self, number: int) -> JobRecord:
        """Return the job with this instance marked as closed without a result."""
        return replace(self, again=self.again | 1 << number)

    def withdrawing(self, number: int) -> JobRecord:
        """Return the job with this instance, which has no result and is not open, withdrawn."""
        bit = 1 << number
        return replace(self, again=self.again & ~bit, withdrawn=self.withdrawn | bit)

    def unstarted_below(self, end: int) -> int:
        """Return the bit set of the unstarted instances below `end`, which is at most `count`."""
        new = (-1 << self.next) & ~self.withdrawn
        return (self.again | new) & ((1 << end) - 1)

    def skipping_to(self, end: int) -> JobRecord:
        """Return the job with the new instances below `end` among those to start `again`."""
        end = min(end, self.info.count)
        if end <= self.next:
            return self
        return replace(self, next=end, again=self.unstarted_below(end))

    def is_unstarted(self, number: int) -> bool:
        """Return whether this instance has no result and no open attempt, and is still to run."""
        is_new = number >= self.next and not self.withdrawn >> number & 1
        return number < self.info.count and (is_new or bool(self.again >> number & 1))

    @property
    def unstarted(self) -> int:
        """How many instances have no result and no open attempt."""
        if self.schedule is not None:
            return 0
        new = max(0, self.info.count - self.next) - self.number_skipped
        return new + self._again_wanted.bit_count()

    @property
    def _again_wanted(self) -> int:
        """The bit set `again`, without the instances beyond a lowered `count`."""
        if not self.again:
            return 0  # This avoids building a mask with one bit for each instance.
        return self.again & ((1 << self.info.count) - 1)
