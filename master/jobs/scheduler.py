"""The leader's in-memory state for jobs: the queue and the uncommitted starts."""

from collections import deque
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from master.jobs.dependencies import NeverStarts, pending_dependencies
from master.jobs.failing_agents import FailingAgents
from master.jobs.keeping_free import AgentReservation
from master.jobs.lines import PendingPrefetches
from master.jobs.pace import Pace
from master.jobs.queue import JobQueue
from master.registry.jobs.lifecycle import LONGEST_DELAY_MS
from master.registry.jobs.records import Instance, JobRecord
from master.registry.jobs.starting import StartInstances
from master.registry.jobs.state import JobsState
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.job import JobInfo
from trimast.model.ports import PortPicker
from trimast.model.resources import Resources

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
        self._note_update(name, job)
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

    def startable(self, job: JobRecord, most: int, wall_ms: int) -> list[int]:
        """Return the numbers of up to `most` instances that can start now, retries first.

        For a gang, return all instances or none.
        """
        if job.held or job.cancelled or job.ended_at_ms is not None:
            return []
        if job.info.is_gang:
            return self._startable_gang(job, wall_ms)
        name = job.info.name
        running = self.jobs.number_running(name) + len(self.starting.get(name, ()))
        return self.next_numbers(job, min(most, job.info.max_parallel - running), wall_ms)

    def next_numbers(self, job: JobRecord, most: int, wall_ms: int) -> list[int]:
        """Return the numbers of the next instances to run, ignoring `max_parallel`."""
        if most <= 0:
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
        found = list(islice(due, most))
        if len(waiting) < WAITING_CHECKED:
            new = (number for number in job.never_tried if number not in starting)
            found += islice(new, most - len(found))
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
        self._note_update(name, self.jobs.records.get(name))

    def _note_update(self, name: JobName, job: JobRecord | None) -> None:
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
