"""The leader's in-memory state of jobs: the queue, starts in flight, and failing agents."""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from master.leader.jobs.placement import AgentReservation
from master.leader.jobs.queue import JobQueue, NeverStarts, pending_dependencies
from master.registry.jobs.lifecycle import LONGEST_DELAY_MS
from master.registry.jobs.records import Instance, JobRecord
from master.registry.jobs.starts import PrefetchInstances, StartInstances
from master.registry.jobs.state import JobsState
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.jobs.info import JobInfo
from trimast.model.ports import PortPicker
from trimast.model.resources import Resources

FAILURES_MAX: Final = 5
"""The number of consecutive failures after which an agent counts as failing."""
BACKOFF_INITIAL_MS: Final = 1_000
BACKOFF_MAX_MS: Final = 60_000


@dataclass(slots=True)
class Streak:
    """The consecutive failures of one job on one agent.

    Attributes:
        next_try_ms: The time at which the agent may run another instance.
    """

    failures: int = 0
    next_try_ms: int = 0

    @property
    def is_long(self) -> bool:
        return self.failures >= FAILURES_MAX


@dataclass(slots=True)
class FailingAgents:
    """The failure streaks of all jobs, used to back off from agents that fail every instance.

    An agent with a full disk or a missing library may fail instances within milliseconds. It then
    always has room, and would consume the whole job while healthy agents are busy. After several
    consecutive failures it gets only single instances, with exponential backoff, until one
    succeeds. If every eligible agent fails in this way, the job itself is broken and nothing is
    delayed.

    Attributes:
        streaks: The failures since the last success, by job and agent.
        faulty_jobs: The jobs that fail on every agent.
    """

    streaks: dict[JobName, dict[AgentId, Streak]] = field(default_factory=dict)
    faulty_jobs: set[JobName] = field(default_factory=set)

    def record_success(self, job: JobName, agent_id: AgentId) -> None:
        streaks = self.streaks.get(job)
        if streaks is not None:
            streaks.pop(agent_id, None)
            self.faulty_jobs.discard(job)

    def record_failure(self, job: JobName, agent_id: AgentId, now_ms: int) -> bool:
        """Record a failure, and return True if it makes the agent count as failing."""
        streak = self.streaks.setdefault(job, {}).setdefault(agent_id, Streak())
        streak.failures += 1
        self.delay_next_try(streak, now_ms)
        return streak.failures == FAILURES_MAX

    def delay_next_try(self, streak: Streak, now_ms: int) -> None:
        doublings = min(max(streak.failures - FAILURES_MAX, 0), 16)
        streak.next_try_ms = now_ms + min(BACKOFF_MAX_MS, BACKOFF_INITIAL_MS << doublings)

    def of(self, job: JobName) -> Mapping[AgentId, Streak]:
        """Return the agents that fail the job, or {} if the job itself is broken."""
        if job in self.faulty_jobs or job not in self.streaks:
            return {}
        return {agent: streak for agent, streak in self.streaks[job].items() if streak.is_long}

    def is_try_due(self, now_ms: int) -> bool:
        return any(
            streak.is_long and streak.next_try_ms <= now_ms
            for job, streaks in self.streaks.items()
            if job not in self.faulty_jobs
            for streak in streaks.values()
        )

    def forget(self, job: JobName) -> None:
        self.streaks.pop(job, None)
        self.faulty_jobs.discard(job)


@dataclass(slots=True)
class PendingPrefetches:
    """The instances in proposed `PrefetchInstances` commands.

    Attributes:
        extended: The tasks behind which instances are being queued.
        numbers: The numbers of these instances, by job.
    """

    extended: set[TaskId] = field(default_factory=set)
    numbers: dict[JobName, set[int]] = field(default_factory=dict)

    def begin(self, command: PrefetchInstances) -> None:
        self.extended.update(line.behind for line in command.lines)
        self.numbers.setdefault(command.job, set()).update(command.numbers)

    def end(self, command: PrefetchInstances) -> None:
        self.extended.difference_update(line.behind for line in command.lines)
        self.numbers[command.job].difference_update(command.numbers)
        if not self.numbers[command.job]:
            del self.numbers[command.job]


AHEAD_MS: Final = 300
"""The amount of work to prefetch behind each running instance.

It exceeds the time that a busy machine needs to report an exit, commit it and send the next
instance.
"""
SHORT_MS: Final = 1_000
"""Longer instances are not prefetched, because the gap between them does not matter."""
PREFETCH_DEPTH_MAX: Final = 16
INITIAL_PREFETCH_DEPTH: Final = 2
"""The number of instances to prefetch before their duration is known."""
FIRST_RUNNING_MAX: Final = 16
"""The most running instances for which to prefetch before their duration is known.

If they turn out to be long, the prefetched instances must be revoked.
"""


@dataclass(slots=True)
class Pace:
    """The measured duration of a job's instances.

    Attributes:
        since_ms: The start of the current measurement.
        finished: The number of instances that have finished since then.
        each_ms: The average duration of an instance, or None until the first one finishes.
    """

    since_ms: int
    finished: int = 0
    each_ms: int | None = None

    def record_finished(self, number: int, running: int, now_ms: int) -> None:
        """Record that `number` instances have finished while `running` ran in parallel."""
        self.finished += number
        if self.each_ms is None or self.finished >= running:
            self.each_ms = (now_ms - self.since_ms) * max(running, 1) // self.finished
            self.since_ms, self.finished = now_ms, 0

    def prefetch_depth(self, running: int, left: int) -> int:
        """Return how many instances to prefetch behind each running one.

        Args:
            left: The number of instances that have not started. The last ones are spread evenly.
        """
        each = left // max(running, 1)
        if self.each_ms is None:
            is_guess_cheap = running <= FIRST_RUNNING_MAX and each > 2 * INITIAL_PREFETCH_DEPTH
            return INITIAL_PREFETCH_DEPTH if is_guess_cheap else 0
        if self.each_ms > SHORT_MS:
            return 0
        return min(each, PREFETCH_DEPTH_MAX, 1 + AHEAD_MS // max(self.each_ms, 1))


WAITING_CHECKED: Final = 1_000
"""The most pending retries that are examined.

Retries go before new instances, so a job whose instances all fail does not consume all of them at
once.
"""


@dataclass(slots=True)
class JobScheduler:
    """The scheduling state of all jobs.

    Attributes:
        jobs: The registry's jobs. Only `apply` changes them.
        starting: The instance numbers in proposed `StartInstances` commands.
        needed: The resources of one instance in each of these proposals, because the job may
            change before the commit.
        prefetches: The instances in proposed `PrefetchInstances` commands.
        paces: The measured instance duration of each running job.
        stopping: The instances to stop because their job was cancelled or restarted.
        cancelling: The jobs whose instances all are, or were, in `stopping`.
        replaced_at_ms: When to check each unreachable agent for instances to replace.
        lost_since_ms: The last contact with each unresponsive agent, or this leader's start.
        given_up: The unresponsive agents that have no wanted tasks left.
        wake_at_ms: The wall-clock time of each job's earliest retry.
        waiting_since_ms: The wall-clock time at which each queued job was enqueued, last started
            an instance, or last attempted a reservation or preemption.
        dependent: The jobs with unfinished dependencies.
        gangs: The gang-scheduled jobs in the queue.
        untried: A stack of the gangs that this round has not tried to place.
        updating: The services in a rolling update or restart, with the time at which each new
            task became healthy.
        proven: The numbers and versions of their instances that were healthy for long enough or
            finished successfully.
        restarting: The services in a rolling restart.
        without_room: The services whose update is blocked because no new instance fits.
        unchecked: A stack of the updating services that this round has not checked.
        moved: The service instances that left draining agents and may not be up yet, with the
            attempt that ran there.
        schedules: When to check each cron job for due runs.
        next_run_ms: The wall-clock time of each cron job's next run.
        last_errors: The latest failure message of each updating service.
        skipped: The jobs of each role that did not fit in the current placement round.
        uncompared: A stack of the jobs that this round has not compared with open offers.
        reservation: The agents that are reserved for a job.
        ports: The port allocator for instances.
        peers: The fence and the addresses of the most recently started gang.
        reports: The report ids in each proposed `UpdateInstanceStatuses`, by correlation id.
    """

    jobs: JobsState
    queue: JobQueue = field(default_factory=JobQueue)
    failing: FailingAgents = field(default_factory=FailingAgents)
    starting: dict[JobName, set[int]] = field(default_factory=dict)
    needed: dict[StartInstances, Resources] = field(default_factory=dict)
    prefetches: PendingPrefetches = field(default_factory=PendingPrefetches)
    paces: dict[JobName, Pace] = field(default_factory=dict)
    stopping: dict[JobName, deque[int]] = field(default_factory=dict)
    cancelling: set[JobName] = field(default_factory=set)
    replaced_at_ms: dict[AgentId, int] = field(default_factory=dict)
    lost_since_ms: dict[AgentId, int] = field(default_factory=dict)
    given_up: set[AgentId] = field(default_factory=set)
    wake_at_ms: dict[JobName, int] = field(default_factory=dict)
    waiting_since_ms: dict[JobName, int] = field(default_factory=dict)
    dependent: set[JobName] = field(default_factory=set)
    gangs: set[JobName] = field(default_factory=set)
    untried: list[JobName] = field(default_factory=list)
    updating: dict[JobName, dict[TaskId, int]] = field(default_factory=dict)
    proven: dict[JobName, set[tuple[int, int]]] = field(default_factory=dict)
    restarting: set[JobName] = field(default_factory=set)
    without_room: set[JobName] = field(default_factory=set)
    unchecked: list[JobName] = field(default_factory=list)
    moved: dict[JobName, dict[int, int]] = field(default_factory=dict)
    schedules: dict[JobName, int] = field(default_factory=dict)
    next_run_ms: dict[JobName, int | None] = field(default_factory=dict)
    last_errors: dict[JobName, str] = field(default_factory=dict)
    skipped: dict[str, set[JobName]] = field(default_factory=dict)
    uncompared: list[JobName] = field(default_factory=list)
    reservation: AgentReservation | None = None
    ports: PortPicker = field(default_factory=PortPicker)
    peers: tuple[int, tuple[str, ...]] = (0, ())
    reports: dict[int, tuple[bytes, ...]] = field(default_factory=dict)
    _proposals: int = 0

    def update(self, name: JobName, wall_ms: int) -> None:
        """Put the job into the queue if an instance can be started now; otherwise remove it."""
        job = self.jobs.records.get(name)
        if job is None or not job.cancelled:
            self.cancelling.discard(name)
        self._track_update(name, job)
        if job is None or job.ended_at_ms is not None:
            self._leave_queue(name)
            self.wake_at_ms.pop(name, None)
            self.failing.forget(name)
            self.paces.pop(name, None)
            self.moved.pop(name, None)
            self.dependent.discard(name)
            self.schedules.pop(name, None)
            self.next_run_ms.pop(name, None)
            return
        if job.schedule is not None:
            self.schedules[name] = 0
            return
        running = self.jobs.number_running(name) + len(self.starting.get(name, ()))
        self.queue.count_use(job.info, job.owner, running)
        if self._must_wait(job):
            self.dependent.add(name)
            self._leave_queue(name)
            return
        self.dependent.discard(name)
        if self.startable(job, 1, wall_ms):
            self.queue.add(job.info, job.owner, job.index, running)
            self.waiting_since_ms.setdefault(name, wall_ms)
            if job.info.is_gang:
                self.gangs.add(name)
            return
        self._leave_queue(name)
        self._wake_for_retry(job)

    def startable(self, job: JobRecord, limit: int, wall_ms: int) -> list[int]:
        """Return the numbers of up to `limit` instances that can start now, retries first.

        For a gang, return all instances or none.
        """
        if job.held or job.cancelled or job.ended_at_ms is not None:
            return []
        if job.info.is_gang:
            return self._startable_gang(job, wall_ms)
        name = job.info.name
        running = self.jobs.number_running(name) + len(self.starting.get(name, ()))
        return self.next_numbers(job, min(limit, job.info.max_parallel - running), wall_ms)

    def next_numbers(self, job: JobRecord, limit: int, wall_ms: int) -> list[int]:
        """Return the numbers of the next instances to run, ignoring `max_parallel`."""
        if limit <= 0:
            return []
        name = job.info.name
        starting = self.starting.get(name, set()) | self.prefetches.numbers.get(name, set())
        waiting = list(islice(self.jobs.waiting.get(name, ()), WAITING_CHECKED))
        due = (
            number
            for number in waiting
            if number not in starting
            and number < job.info.count
            and not _is_backing_off(self.jobs.instances[name][number], wall_ms)
        )
        found = list(islice(due, limit))
        if len(waiting) < WAITING_CHECKED:
            new = (number for number in job.never_tried if number not in starting)
            found += islice(new, limit - len(found))
        return found

    def _startable_gang(self, job: JobRecord, wall_ms: int) -> list[int]:
        name = job.info.name
        waiting = self.jobs.waiting.get(name, {})
        if name in self.starting or self.jobs.number_running(name):
            return []
        if any(_is_backing_off(self.jobs.instances[name][each], wall_ms) for each in waiting):
            return []
        return [*waiting, *job.never_tried]

    def begin_start(self, job: JobInfo, start: StartInstances) -> None:
        self.waiting_since_ms.pop(job.name, None)
        self.starting.setdefault(job.name, set()).update(start.numbers)
        self.needed[start] = job.template.resources

    def end_start(self, start: StartInstances) -> Resources:
        """Forget a decided start, and return the resources of one of its instances."""
        starting = self.starting[start.job]
        starting.difference_update(start.numbers)
        if not starting:
            del self.starting[start.job]
        return self.needed.pop(start)

    def clear_lost_agent(self, agent_id: AgentId) -> None:
        """Stop tracking an agent that responds again or was removed."""
        del self.lost_since_ms[agent_id]
        self.replaced_at_ms.pop(agent_id, None)
        self.given_up.discard(agent_id)

    def wait_for_decision(self, reports: tuple[bytes, ...]) -> int:
        """Remember the reports of a proposal, and return its correlation id."""
        self._proposals += 1
        self.reports[self._proposals] = reports
        return self._proposals

    def begin_restart(self, name: JobName) -> None:
        """Begin a rolling restart of a service. Its instances must become healthy again."""
        self.restarting.add(name)
        self.updating[name] = {}
        self.proven[name] = set()

    def end_restart(self, name: JobName) -> None:
        self.restarting.discard(name)
        self._track_update(name, self.jobs.records.get(name))

    def _track_update(self, name: JobName, job: JobRecord | None) -> None:
        if job is None or job.ended_at_ms is not None:
            self.restarting.discard(name)
        is_updating = job is not None and job.is_updating and job.ended_at_ms is None
        if is_updating or name in self.restarting:
            self.updating.setdefault(name, {})
            self.proven.setdefault(name, set())
        else:
            self.updating.pop(name, None)
            self.proven.pop(name, None)
            self.without_room.discard(name)
            self.last_errors.pop(name, None)

    def _leave_queue(self, name: JobName) -> None:
        self.queue.remove(name)
        self.waiting_since_ms.pop(name, None)
        self.gangs.discard(name)

    def _must_wait(self, job: JobRecord) -> bool:
        """Return whether dependencies block the job. They do not once it has started."""
        if not job.info.after or job.next:
            return False
        try:
            return any(pending_dependencies(self.jobs, job))
        except NeverStarts:
            return True  # Until it is cancelled.

    def _wake_for_retry(self, job: JobRecord) -> None:
        name = job.info.name
        waiting = islice(self.jobs.waiting.get(name, ()), WAITING_CHECKED)
        due = [self.jobs.instances[name][number].not_before_ms for number in waiting]
        if due and not (job.held or job.cancelled):
            self.wake_at_ms[name] = max(due) if job.info.is_gang else min(due)
        else:
            self.wake_at_ms.pop(name, None)


def _is_backing_off(instance: Instance, wall_ms: int) -> bool:
    """Return whether the instance's retry delay has not elapsed.

    No delay exceeds `LONGEST_DELAY_MS`; a later time comes from a leader whose clock was ahead.
    """
    return wall_ms < instance.not_before_ms <= wall_ms + LONGEST_DELAY_MS
