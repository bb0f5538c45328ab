"""Memory of a leader about jobs: the queue, and the starts that the log has not decided yet."""

from collections import deque
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from master.jobs.dependencies import NeverStarts, waits_for
from master.jobs.failing_agents import FailingAgents
from master.jobs.keeping_free import KeptFree
from master.jobs.lines import Lines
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
"""Instances that wait for a retry are checked up to this number, and before new ones are started.
So a job whose instances all fail does not use up all its instances at once."""


@dataclass(slots=True)
class JobScheduler:
    """
    Attributes:
        jobs: the registry's jobs; only `apply` changes them.
        starting: numbers of instances in proposed `StartInstances`.
        needed: resources of one instance in each of these proposals. The job may have changed when
            the log decides.
        lines: instances in proposed `PrefetchInstances`.
        paces: how fast the instances of each running job follow each other.
        stopping: instances that are to be stopped because their job was cancelled or restarted.
        cancelling: jobs of which all instances are, or were, in `stopping`.
        replaced_at_ms: when instances on an unreachable agent are checked for replacement.
        lost_since_ms: when each silent agent was heard last, or this leader began.
        given_up: those of them that have no task any more that is wanted there.
        wake_at_ms: earliest time at which an instance of a job may be retried, wall clock.
        waiting_since_ms: when an instance of each job in the queue was last started, or when the
            job came into the queue, or was last helped in vain; wall clock.
        dependent: jobs that wait for others.
        gangs: the gang-scheduled jobs in the queue.
        untried: those of them that this round has not compared with the agents, the next one last.
        updating: services that change to a new version or are restarted, with the time since when
            each new task is healthy.
        proven: numbers and versions of their instances that were healthy for long enough, or have
            done their work.
        restarting: those of them that are restarted.
        without_room: those of them that stop no old instance, because no new one could start.
        unchecked: those of them that this round has not checked, the next one last.
        moved: instances of services that have left draining agents and may not be up again, with
            the attempt that ran there.
        schedules: when to check each schedule for due runs.
        next_run_ms: of each schedule; wall clock.
        faults: how an instance of each of them has failed last.
        skipped: jobs of each role without room in its present round of placing.
        uncompared: jobs that this round has not compared with open offers, the next one last.
        kept_free: agents that are kept free for a job.
        ports: picks ports for instances.
        peers: addresses of the instances that have started together last, with their fence.
        reports: ids of the reports in each proposed `UpdateInstanceStatuses`, by correlation id.
    """

    jobs: JobsState
    queue: JobQueue = field(default_factory=JobQueue)
    failing: FailingAgents = field(default_factory=FailingAgents)
    starting: dict[JobName, set[int]] = field(default_factory=dict)
    needed: dict[StartInstances, Resources] = field(default_factory=dict)
    lines: Lines = field(default_factory=Lines)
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
    faults: dict[JobName, str] = field(default_factory=dict)
    skipped: dict[str, set[JobName]] = field(default_factory=dict)
    uncompared: list[JobName] = field(default_factory=list)
    kept_free: KeptFree | None = None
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
        """Numbers of instances that can be started now, up to `most`. Retries come first.

        All instances of a job that starts them together, or none.
        """
        if job.held or job.cancelled or job.ended_at_ms is not None:
            return []
        if job.info.is_gang:
            return self._startable_gang(job, wall_ms)
        name = job.info.name
        running = self.jobs.number_running(name) + len(self.starting.get(name, ()))
        return self.next_numbers(job, min(most, job.info.max_parallel - running), wall_ms)

    def next_numbers(self, job: JobRecord, most: int, wall_ms: int) -> list[int]:
        """Numbers of the instances whose turn is next, also if no more may run at once."""
        if most <= 0:
            return []
        name = job.info.name
        starting = self.starting.get(name, set()) | self.lines.numbers.get(name, set())
        waiting = list(islice(self.jobs.waiting.get(name, ()), WAITING_CHECKED))
        due = (
            number
            for number in waiting
            if number not in starting
            and number < job.info.count
            and not _must_rest(self.jobs.instances[name][number], wall_ms)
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
        if any(_must_rest(self.jobs.instances[name][each], wall_ms) for each in waiting):
            return []
        return [*waiting, *job.never_tried]

    def begin_start(self, job: JobInfo, start: StartInstances) -> None:
        self.waiting_since_ms.pop(job.name, None)
        self.starting.setdefault(job.name, set()).update(start.numbers)
        self.needed[start] = job.template.resources

    def end_start(self, start: StartInstances) -> Resources:
        """Returns the resources of one instance."""
        starting = self.starting[start.job]
        starting.difference_update(start.numbers)
        if not starting:
            del self.starting[start.job]
        return self.needed.pop(start)

    def find_agent(self, agent_id: AgentId) -> None:
        """An agent is not silent any more, or was forgotten."""
        del self.lost_since_ms[agent_id]
        self.replaced_at_ms.pop(agent_id, None)
        self.given_up.discard(agent_id)

    def wait_for_decision(self, reports: tuple[bytes, ...]) -> int:
        """Returns the correlation id for the proposal."""
        self._proposals += 1
        self.reports[self._proposals] = reports
        return self._proposals

    def begin_restart(self, name: JobName) -> None:
        """Of a service. Its instances have to prove themselves once more."""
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
            self.faults.pop(name, None)

    def _leave_queue(self, name: JobName) -> None:
        self.queue.remove(name)
        self.waiting_since_ms.pop(name, None)
        self.gangs.discard(name)

    def _must_wait(self, job: JobRecord) -> bool:
        """Once it has started, it is independent of the other jobs."""
        if not job.info.after or job.next:
            return False
        try:
            return any(waits_for(self.jobs, job))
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


def _must_rest(instance: Instance, wall_ms: int) -> bool:
    """Whether the delay before its next attempt is not over.

    No delay is longer than `LONGEST_DELAY_MS`: a later time is from a leader whose clock was ahead.
    """
    return wall_ms < instance.not_before_ms <= wall_ms + LONGEST_DELAY_MS
