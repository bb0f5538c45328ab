"""The registry's records of jobs. Frozen: a change creates a new record."""

from collections.abc import Iterator
from enum import StrEnum
from typing import Final

from msgspec.structs import replace

from trimast.model.command import CommandInfo
from trimast.model.ids import AgentId, JobName
from trimast.model.job import JobInfo
from trimast.model.value import Value

_SHOWN_CHARS: Final = 100
"""Of the command of a job of which only the result is kept."""


class JobState(StrEnum):
    """Derived from a job's record, never stored."""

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
    """For a job with a higher priority."""
    RESTARTED = "restarted"
    CANCELLED = "cancelled"
    UPDATED = "updated"
    """To be started again with the new version of the job."""
    GANG = "gang"
    """Another instance has to be started again, and the job starts them only together."""
    DONE = "done"
    """An earlier attempt, on an agent that was unreachable, turned out to have succeeded."""


class Instance(Value):
    """An open instance: running, or waiting to be started again.

    Attributes:
        attempt: of the newest task; the next one gets a higher number.
        is_running: the newest task has not ended.
        not_before_ms: earliest time of the next start, wall clock of the leader.
        failures: all of them count against the job's retries.
        forgiven: those before an attempt that ran for long. They do not delay the next one.
        losses: consecutive agents that were lost under it.
        avoid: agents on which it failed or was lost, newest last.
        stopping: why the masters are stopping the newest task; None if they are not.
        version: of the job, when the newest task was started.
        is_prefetched: the newest task waits on its agent for the end of another one.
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

    @property
    def has_done_its_work(self) -> bool:
        """Whether it has ended normally, and will be started again in a moment."""
        return not (self.is_running or self.failures or self.losses)


class Failure(Value):
    """The end of an instance that has failed for good.

    Attributes:
        exit_code: as shells have it: 128 + signal if a signal ended it; 1 if it had no process.
    """

    number: int
    attempt: int
    agent_id: AgentId
    at_ms: int
    message: str
    exit_code: int = 1


class Success(Value):
    """Where an instance has succeeded, so that its output can be found."""

    number: int
    attempt: int
    agent_id: AgentId


class CronState(Value):
    """The runs of a job with `cron`.

    Attributes:
        last_due_ms: of the newest run, also if it was skipped; at first, when it was submitted.
        runs: jobs that were started, oldest first.
        skipped_ms: when the last run was due that was skipped; 0: none.
        skipped_why: the reason why that run was skipped.
    """

    last_due_ms: int
    runs: tuple[JobName, ...] = ()
    skipped_ms: int = 0
    skipped_why: str = ""


class StableVersion(Value):
    """The version of a service before its update, to return to if the new one fails."""

    number: int
    info: JobInfo


class JobRecord(Value):
    """A job and its progress.

    Instances below `next` are open, done, failed, or to be started `again`. So an array of a
    million waiting instances takes no more memory than a single one.

    Attributes:
        index: log index of the submission.
        next: number of the first instance that has never been started.
        done: how many instances have succeeded.
        failed: bit set of the numbers of failed instances.
        again: bit set of instances without a result that are to be started once more: after a
            retry of the job, or because it was cancelled while they ran.
        failures: the newest failures, oldest first.
        successes: the newest successes, oldest first.
        held: why nothing of it is started; "" if it is not held.
        cancelled: why it was cancelled; "" if it was not.
        restart_before: running attempts with a lower fence are to be restarted.
        highest_attempt: of all tasks so far.
        first_attempt: of an instance that is started for the first time, or after a retry of the
            job: no earlier task has had its number.
        ended_at_ms: wall clock; None while it has not ended.
        owner: the client that has submitted it; "" if unknown.
        version: what the instances run, counted from 1.
        newest_version: differs from `version` after a failed update.
        good: None if there is no update, or no version to return to.
        is_updating: some instances may run another version, or have not proved healthy.
        update_fault: why the last update has failed; "" if it has not.
        rejected: the description that has failed. It is not tried again unless that is ordered, so
            that a script that submits it repeatedly does not restart the service each time.
        schedule: None if the job runs by itself.
        met: jobs in `after` that have succeeded, and were removed since.
        is_run: a schedule has submitted it.
        is_enrolled: the registry has the permissions of its owner; see `Entry`.
    """

    info: JobInfo
    index: int
    submitted_at_ms: int
    next: int = 0
    done: int = 0
    failed: int = 0
    again: int = 0
    failures: tuple[Failure, ...] = ()
    successes: tuple[Success, ...] = ()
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
    update_fault: str = ""
    rejected: JobInfo | None = None
    schedule: CronState | None = None
    met: tuple[JobName, ...] = ()
    is_run: bool = False
    is_enrolled: bool = False

    @property
    def result(self) -> "JobRecord":
        """The record of an ended job without what takes much memory."""
        program = CommandInfo(self.info.template.command.value[:_SHOWN_CHARS])
        template = replace(
            self.info.template,
            command=program,
            labels=(),
            data=b"",
            container=None,
            executor=None,
            check=None,
            health_check=None,
        )
        info = replace(self.info, template=template, items=(), after=(), constraints=())
        return replace(
            self, info=info, failures=self.failures[-1:], good=None, rejected=None, met=()
        )

    @property
    def number_failed(self) -> int:
        return self.failed.bit_count()

    @property
    def never_tried(self) -> Iterator[int]:
        """Instances without an open attempt: first those to start again, then new ones."""
        again = self._again_wanted
        while again:
            lowest = again & -again
            again ^= lowest
            yield lowest.bit_length() - 1
        yield from range(self.next, self.info.count)

    @property
    def has_surplus(self) -> bool:
        """Whether there may be open instances beyond `count`, since it was lowered."""
        return self.next > self.info.count

    def without_result(self, number: int) -> "JobRecord":
        """After this instance was closed."""
        return replace(self, again=self.again | 1 << number)

    @property
    def unstarted(self) -> int:
        """How many instances have no result and no open attempt."""
        if self.schedule is not None:
            return 0
        return max(0, self.info.count - self.next) + self._again_wanted.bit_count()

    @property
    def _again_wanted(self) -> int:
        """Without those that are surplus, since `count` was lowered."""
        return self.again & ((1 << self.info.count) - 1) if self.again else 0
