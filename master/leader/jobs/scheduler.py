"""The leader's in-memory state of jobs: the queue, starts in flight, and failing agents."""

from collections import Counter, deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from trimast.master.leader.jobs.agent_index import AgentIndex
from trimast.master.leader.jobs.queue import JobQueue
from trimast.master.leader.jobs.reserved import Reservations
from trimast.master.registry.jobs.lifecycle import LONGEST_DELAY_MS
from trimast.master.registry.jobs.records import Instance, JobRecord
from trimast.master.registry.jobs.starts import PrefetchInstances, StartInstances
from trimast.master.registry.jobs.state import JobsState
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.results import JobInput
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
            self.since_ms = now_ms
            self.finished = 0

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


SKIPPED_AGAIN_MAX: Final = 100
"""A round that has skipped more jobs than this finishes before they are tried again."""


@dataclass(slots=True)
class Round:
    """One pass over the queue of a role.

    Attributes:
        skipped: The jobs that could not start.
        is_over_quota: Whether all of them wait for a quota.
        is_outdated: Whether something has changed that may help them.
    """

    began_ms: int
    skipped: set[JobName] = field(default_factory=set)
    is_over_quota: bool = True
    is_outdated: bool = False


@dataclass(slots=True)
class ScalingHistory:
    """What this leader has seen of a service that scales with its CPU use.

    Attributes:
        count: Its count at the last examination, or None before the first.
        changed_ms: When that count was set, or None if it was before this leader's time.
        desired: The recent desired counts, each with its time.
        summary: A sentence about the last examination.
    """

    due_ms: int = 0
    count: int | None = None
    changed_ms: int | None = None
    desired: deque[tuple[int, int]] = field(default_factory=deque)
    summary: str = ""


@dataclass(slots=True)
class JobScheduler:
    """The scheduling state of all jobs.

    Attributes:
        jobs: The registry's jobs. Only `apply` changes them.
        queue: The jobs that can start an instance now, or once other work terminates.
        unschedulable: The jobs that must wait until agents, quotas or they themselves change.
        blocked_by_services: Those of them that must wait until an instance of a service ends.
        outdated: The jobs to requeue shortly.
        doomed: The jobs to cancel, because a dependency has not succeeded.
        backing_off: The queued jobs that time may help, because they avoid some agents.
        is_cluster_changed: Whether agents or quotas have changed since jobs were last reassessed.
        reassess_ms: The earliest time of the next reassessment, if there are many jobs.
        woken_at: The position in `agents` at which all roles were last woken.
        rounds: The unfinished round of each role.
        over_quota: The roles whose jobs all wait for a quota, with what that allowed them last.
        starting_on: The number of each job's proposed instances on each agent.
        starting: The instance numbers in proposed `StartInstances` commands.
        needed: The resources of one instance in each of these proposals, because the job may
            change before the commit.
        prefetches: The instances in proposed `PrefetchInstances` commands.
        paces: The measured instance duration of each running job.
        stopping: The instances to stop because their job was cancelled or restarted.
        cancelling: The jobs whose instances all are, or were, in `stopping`.
        replaced_at_ms: When to check each unreachable agent for instances to replace.
        lost_since_ms: The listening time of the last contact with each unresponsive agent.
        unexamined: Those of them that are next to be examined for `given_up`.
        given_up: The unresponsive agents that have no wanted tasks left.
        wake_at_ms: The wall-clock time of each job's earliest retry.
        waiting_since_ms: The wall-clock time at which each queued job was enqueued, last started
            an instance, or last failed to get a reservation. The oldest comes first.
        keeps_waiting: The jobs whose next starts do not count, because preemption must continue.
        starving, preempting: The jobs that the current search for a reservation, or for victims,
            has yet to examine.
        preemption_cursor: The agent at which the next search for victims begins.
        updating: The services in a rolling update or restart, with the time at which each new
            task became healthy.
        proven: The numbers and versions of their instances that were healthy for long enough or
            finished successfully.
        restarting: The services in a rolling restart.
        without_room: The services whose update is blocked because no new instance fits.
        unchecked: A stack of the updating services that this round has not checked.
        surges: For each service with surges, since when each new attempt is in its phase: by
            instance, attempt, whether it runs, and whether it is up.
        unchecked_surges: A stack of those services that this round has not checked.
        scaling: The services with `scale`, in the order of their next examination.
        moved: The service instances that left draining agents and may not be up yet, with the
            attempt that ran there.
        schedules: When to check each cron job for due runs.
        next_run_ms: The wall-clock time of each cron job's next run.
        last_errors: The latest failure message of each updating service.
        uncompared: A stack of the jobs that this round has not compared with open offers.
        ports: The port allocator for instances.
        peers: The fence and the addresses of the most recently started gang.
        inputs: The inputs of recently started jobs, with the dependency's record at that time.
        reports: The report ids in each proposed `UpdateInstanceStatuses`, by correlation id.
    """

    jobs: JobsState
    queue: JobQueue = field(default_factory=JobQueue)
    unschedulable: dict[JobName, None] = field(default_factory=dict)
    blocked_by_services: dict[JobName, None] = field(default_factory=dict)
    outdated: dict[JobName, None] = field(default_factory=dict)
    doomed: dict[JobName, None] = field(default_factory=dict)
    backing_off: dict[JobName, None] = field(default_factory=dict)
    is_cluster_changed: bool = False
    reassess_ms: int = 0
    agents: AgentIndex = field(default_factory=AgentIndex)
    woken_at: int = 0
    rounds: dict[str, Round] = field(default_factory=dict)
    over_quota: dict[str, dict[tuple[bool, str], int]] = field(default_factory=dict)
    reservations: Reservations = field(default_factory=Reservations)
    starting_on: dict[JobName, Counter[AgentId]] = field(default_factory=dict)
    failing: FailingAgents = field(default_factory=FailingAgents)
    starting: dict[JobName, set[int]] = field(default_factory=dict)
    needed: dict[StartInstances, Resources] = field(default_factory=dict)
    prefetches: PendingPrefetches = field(default_factory=PendingPrefetches)
    paces: dict[JobName, Pace] = field(default_factory=dict)
    stopping: dict[JobName, deque[int]] = field(default_factory=dict)
    cancelling: set[JobName] = field(default_factory=set)
    replaced_at_ms: dict[AgentId, int] = field(default_factory=dict)
    lost_since_ms: dict[AgentId, int] = field(default_factory=dict)
    unexamined: dict[AgentId, None] = field(default_factory=dict)
    given_up: set[AgentId] = field(default_factory=set)
    wake_at_ms: dict[JobName, int] = field(default_factory=dict)
    waiting_since_ms: dict[JobName, int] = field(default_factory=dict)
    keeps_waiting: set[JobName] = field(default_factory=set)
    starving: dict[JobName, None] = field(default_factory=dict)
    preempting: dict[JobName, None] = field(default_factory=dict)
    preemption_cursor: int = 0
    updating: dict[JobName, dict[TaskId, int]] = field(default_factory=dict)
    proven: dict[JobName, set[tuple[int, int]]] = field(default_factory=dict)
    restarting: set[JobName] = field(default_factory=set)
    without_room: set[JobName] = field(default_factory=set)
    unchecked: list[JobName] = field(default_factory=list)
    surges: dict[JobName, dict[tuple[int, int, bool, bool], int]] = field(default_factory=dict)
    unchecked_surges: list[JobName] = field(default_factory=list)
    scaling: dict[JobName, ScalingHistory] = field(default_factory=dict)
    moved: dict[JobName, dict[int, int]] = field(default_factory=dict)
    schedules: dict[JobName, int] = field(default_factory=dict)
    next_run_ms: dict[JobName, int | None] = field(default_factory=dict)
    last_errors: dict[JobName, str] = field(default_factory=dict)
    uncompared: list[JobName] = field(default_factory=list)
    ports: PortPicker = field(default_factory=PortPicker)
    peers: tuple[int, tuple[str, ...]] = (0, ())
    inputs: dict[tuple[int, JobName], tuple[JobRecord | None, JobInput]] = field(
        default_factory=dict
    )
    reports: dict[int, tuple[bytes, ...]] = field(default_factory=dict)
    _proposals: int = 0

    @property
    def has_waiting(self) -> bool:
        return bool(self.queue or self.unschedulable)

    def number_running(self, name: JobName) -> int:
        """Return the number of a job's instances that are running or proposed."""
        return self.jobs.number_running(name) + len(self.starting.get(name, ()))

    def is_down_in_update(self, name: JobName) -> bool:
        """Return whether an instance of a service waits during its rolling update or restart."""
        return name in self.updating and name in self.jobs.waiting

    @staticmethod
    def take(names: dict[JobName, None], limit: int) -> list[JobName]:
        """Remove the first names from a set of pending work, and return them."""
        taken = list(islice(names, limit))
        for name in taken:
            del names[name]
        return taken

    def wake(self, role: str) -> None:
        """Note that the jobs which the role's round has skipped may be able to start now."""
        current = self.rounds.get(role)
        if current is not None and len(current.skipped) > SKIPPED_AGAIN_MAX:
            current.is_outdated = True
        elif current is not None:
            del self.rounds[role]

    def restart_wait(self, name: JobName, wall_ms: int) -> None:
        del self.waiting_since_ms[name]
        self.waiting_since_ms[name] = wall_ms

    def track(self, name: JobName) -> None:
        """Begin or end the bookkeeping for a job that has changed."""
        job = self.jobs.records.get(name)
        if job is None or not job.cancelled:
            self.cancelling.discard(name)
        self._track_update(name, job)
        if job is None or job.ended_at_ms is not None or job.info.scale is None:
            self.scaling.pop(name, None)
        elif name not in self.scaling:
            self.scaling[name] = ScalingHistory()
        if job is None or job.ended_at_ms is not None:
            self.queue.forget_use(name)
            self.failing.forget(name)
            self.keeps_waiting.discard(name)
            self.blocked_by_services.pop(name, None)
            for each in (self.wake_at_ms, self.paces, self.moved, self.schedules, self.next_run_ms):
                each.pop(name, None)
        elif job.schedule is not None:
            self.schedules[name] = 0

    def startable(self, job: JobRecord, limit: int, wall_ms: int) -> list[int]:
        """Return the numbers of up to `limit` instances that can start now, retries first.

        For a gang, return all instances or none.
        """
        if job.held or job.cancelled or job.ended_at_ms is not None:
            return []
        if job.info.is_gang:
            return self._startable_gang(job, wall_ms)
        limit = min(limit, job.info.max_parallel - self.number_running(job.info.name))
        return self.next_numbers(job, limit, wall_ms)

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
        counts = Counter({each.agent_id: len(each.numbers) for each in start.starts})
        if job.name not in self.keeps_waiting or job.name not in self.reservations.by_job:
            self.keeps_waiting.discard(job.name)
            self.waiting_since_ms.pop(job.name, None)
        self.reservations.consume(job.name, counts)
        self.starting_on.setdefault(job.name, Counter()).update(counts)
        self.starting.setdefault(job.name, set()).update(start.numbers)
        self.needed[start] = job.template.resources

    def end_start(self, start: StartInstances) -> Resources:
        """Forget a decided start, and return the resources of one of its instances."""
        starting = self.starting[start.job]
        starting.difference_update(start.numbers)
        self.starting_on[start.job] -= Counter({e.agent_id: len(e.numbers) for e in start.starts})
        if not starting:
            del self.starting[start.job], self.starting_on[start.job]
        return self.needed.pop(start)

    def clear_lost_agent(self, agent_id: AgentId) -> None:
        """Stop tracking an agent that responds again or was removed."""
        self.lost_since_ms.pop(agent_id, None)
        self.reexamine_agent(agent_id)

    def reexamine_agent(self, agent_id: AgentId) -> None:
        """Forget what was concluded from an agent's tasks. A start may commit after its loss."""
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

    def wake_for_retry(self, job: JobRecord) -> None:
        """Note when a job that cannot start an instance now has its next retry."""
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
