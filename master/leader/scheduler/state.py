"""The subject of jobs: the parts of its memory, and the operations that span several."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import chain, islice, takewhile
from typing import Final

from msgspec.structs import replace

from trimast.master.leader.context import LeaderContext
from trimast.master.leader.frameworks.state import Frameworks
from trimast.master.leader.results.inputs import InputLocator
from trimast.master.leader.results.transfers import Transfers
from trimast.master.leader.scheduler.memory.agent_index import AgentIndex
from trimast.master.leader.scheduler.memory.cron import CronTimes
from trimast.master.leader.scheduler.memory.environments import AgentEnvironments
from trimast.master.leader.scheduler.memory.failing_agents import FailingAgents
from trimast.master.leader.scheduler.memory.inheritance import Inheritance
from trimast.master.leader.scheduler.memory.pace import Pace
from trimast.master.leader.scheduler.memory.preemption import PreemptionSearch
from trimast.master.leader.scheduler.memory.proposals import PendingReports, PendingStarts
from trimast.master.leader.scheduler.memory.queue import JobQueue, QueuePolicy
from trimast.master.leader.scheduler.memory.reservations import Reservations
from trimast.master.leader.scheduler.memory.rollouts import Rollouts, SurgeClocks
from trimast.master.leader.scheduler.memory.scaling_history import ScalingHistory
from trimast.master.leader.scheduler.memory.searches import Searches
from trimast.master.leader.scheduler.memory.spreading import Spreading
from trimast.master.leader.scheduler.memory.stops import LostAgents, StopBacklog
from trimast.master.leader.scheduler.memory.waiting_jobs import RequeueBacklog, WaitingJobs
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.command import Command
from trimast.master.registry.job_commands.starts import StartInstances
from trimast.master.registry.jobs.images import awaits_digest
from trimast.master.registry.jobs.lifecycle import LONGEST_DELAY_MS
from trimast.master.registry.jobs.records import Instance, JobRecord
from trimast.master.registry.jobs.version_targets import next_version
from trimast.model.ids import JobName
from trimast.model.jobs.checkpoints import CheckpointSource
from trimast.model.jobs.choices import Strategy
from trimast.model.jobs.info import InstanceId, JobInfo
from trimast.model.jobs.ranges import CUT_MS
from trimast.model.ports import PortPicker

WAITING_CHECKED: Final = 1_000
"""The most pending retries that are examined.

Retries go before new instances, so a job whose instances all fail does not consume all of them at
once.
"""


@dataclass(eq=False)
class JobScheduler(LeaderContext):
    """The scheduling state of all jobs. The classes in `memory/` state their own invariants.

    Attributes:
        frameworks: The subject whose offers the scheduler may rescind.
        transfers: The work on copies, to which changed jobs are added.
        paces: The measurements of each running job that may get ranges.
        scaling: The services with `scale`, in the order of their next examination.
        spreading: The services with several instances and `spread`, in the same kind of order.
        on_every_agent: The services with `every_agent`.
        coverage_round: The remaining steps of their examination, or None between two rounds.
        peers: The fence and the addresses of the most recently started gang.
        node_agents: The fence and the agents of the most recently started job with `nodes`.
        changes: The fence and the checkpoints to merge of the most recently resumed gang.
        inputs: The inputs of recently started jobs.
    """

    frameworks: Frameworks
    transfers: Transfers
    reservations: Reservations

    # The queue.
    queue: JobQueue = field(init=False)
    waiting: WaitingJobs = field(default_factory=WaitingJobs)
    backlog: RequeueBacklog = field(default_factory=RequeueBacklog)
    inheritance: Inheritance = field(default_factory=Inheritance)

    # Placement.
    searches: Searches = field(default_factory=Searches)
    agent_index: AgentIndex = field(default_factory=AgentIndex)
    failing: FailingAgents = field(default_factory=FailingAgents)
    environments: AgentEnvironments = field(default_factory=AgentEnvironments)
    ports: PortPicker = field(default_factory=PortPicker)
    paces: dict[JobName, Pace] = field(default_factory=dict)

    # Proposals in flight.
    starts: PendingStarts = field(init=False)
    reports: PendingReports = field(default_factory=PendingReports)

    # Room for jobs that find none.
    preemption: PreemptionSearch = field(default_factory=PreemptionSearch)

    # Stops and replacements.
    stops: StopBacklog = field(default_factory=StopBacklog)
    lost: LostAgents = field(default_factory=LostAgents)
    rollouts: Rollouts = field(default_factory=Rollouts)
    surges: SurgeClocks = field(default_factory=SurgeClocks)

    # Timers.
    scaling: dict[JobName, ScalingHistory] = field(default_factory=dict)
    spreading: dict[JobName, Spreading] = field(default_factory=dict)
    cron: CronTimes = field(default_factory=CronTimes)
    on_every_agent: dict[JobName, None] = field(default_factory=dict)
    coverage_round: Iterator[list[Command]] | None = None

    # Caches for the orders that agents get.
    peers: tuple[int, tuple[str, ...]] = (0, ())
    node_agents: tuple[int, tuple[str, ...]] = (0, ())
    changes: tuple[int, tuple[CheckpointSource, ...]] = (0, ())
    inputs: InputLocator = field(default_factory=InputLocator)

    def __post_init__(self) -> None:
        super().__post_init__()
        self.queue = JobQueue(QueuePolicy(self.settings.job_order))
        self.starts = PendingStarts(gpu_loads=self.ledger.promised_gpu_loads)

    @property
    def has_waiting(self) -> bool:
        return bool(self.queue or self.waiting.unschedulable)

    @property
    def is_order_known(self) -> bool:
        """Whether every job that might be the next to start is at its place in the queue."""
        return self.inheritance.is_order_known and not self.backlog.outdated

    def number_running(self, name: JobName) -> int:
        """Return the number of a job's instances that are running or proposed, and not overdue."""
        running = max(
            0, self.registry.jobs.number_running(name) - self.lost.count_replaceable(name)
        )
        return running + self.starts.count(name)

    def find_predecessor(self, name: JobName, number: int) -> InstanceId | None:
        """Return the overdue attempt that a start of this instance would give up, or None."""
        attempt = self.lost.replaceable.get(name, {}).get(number)
        instance = self.registry.jobs.instance(name, number)
        if attempt is None or instance is None or instance.attempt != attempt.attempt:
            return None
        return attempt if instance.is_running else None

    def is_proposed(self, name: JobName, number: int) -> bool:
        """Return whether a start of this instance is in flight, or a range has claimed it."""
        is_starting = number in self.starts.numbers.get(name, ())
        return is_starting or bool(self._find_claimed(name) >> number & 1)

    def _find_claimed(self, name: JobName) -> int:
        """Return a bit set of the followers of a job's ranges, including proposed ones."""
        return self.registry.jobs.claimed.get(name, 0) | self.starts.followers.get(name, 0)

    def count_unclaimed(self, job: JobRecord) -> int:
        return max(0, job.unstarted - self._find_claimed(job.info.name).bit_count())

    def list_unclaimed(self, job: JobRecord) -> Iterator[int]:
        """Yield the instances without an attempt that neither a start nor a range has taken."""
        if claimed := self._find_claimed(job.info.name):
            job = job.skipping_to(claimed.bit_length())
            job = replace(job, again=job.again & ~claimed)
        starting = self.starts.numbers.get(job.info.name, ())
        return (number for number in job.never_tried if number not in starting)

    @property
    def cpus_milli(self) -> int:
        return self.allocator.order.cluster.get("cpus", 0)

    def count_ranges_left(self, name: JobName, clock_ms: ClusterMs) -> int:
        """Return how many more ranges a job should have. Those that are overdue do not count."""
        keys = self.registry.jobs.ranges.get(name, {})
        tasks = map(self.registry.tasks.__getitem__, keys)
        overdue = takewhile(lambda task: task.launched_clock_ms < clock_ms - 2 * CUT_MS, tasks)
        running = len(keys) - len(list(overdue)) + self.starts.count(name)
        return self.paces[name].count_ranges(self.cpus_milli) - running

    def is_limited_by_cpus(self, name: JobName) -> bool:
        """Return whether the measured use of CPUs limits the tasks of a job, besides its room."""
        pace = self.paces.get(name)
        return pace is not None and pace.is_short

    def is_down_in_update(self, name: JobName) -> bool:
        """Return whether an instance of a service waits during its rolling update or restart."""
        return name in self.rollouts.by_job and name in self.registry.jobs.waiting

    def track(self, name: JobName) -> None:
        """Begin or end the bookkeeping for a job that has changed."""
        job = self.registry.jobs.records.get(name)
        if job is None or not job.cancelled:
            self.stops.covered.discard(name)  # A later cancellation must list its instances anew.
        if job is None or job.ended_at_ms is not None:
            self._forget(name)
            return
        self.rollouts.track(job)
        if job.info.policy.scale is None:
            self.scaling.pop(name, None)
        elif name not in self.scaling:
            self.scaling[name] = ScalingHistory()
        policy = job.info.policy
        if policy.is_on_every_agent:
            self.on_every_agent[name] = None
        can_spread = policy.is_service and job.info.count > 1 and not policy.is_on_every_agent
        if not can_spread or policy.strategy is not Strategy.SPREAD:
            self.spreading.pop(name, None)
        elif name not in self.spreading:
            self.spreading[name] = Spreading()
        if job.schedule is not None:
            self.cron.check_soon(name)

    def _forget(self, name: JobName) -> None:
        """Forget a finished job, so that a new job of the same name inherits nothing."""
        self.queue.count_use(name, None)
        self.waiting.forget(name)
        self.failing.forget(name)
        self.stops.covered.discard(name)
        self.paces.pop(name, None)
        self.preemption.unfinished.discard(name)
        self.rollouts.forget(name)
        self.scaling.pop(name, None)
        self.spreading.pop(name, None)
        self.on_every_agent.pop(name, None)
        self.cron.forget(name)

    def startable(
        self, job: JobRecord, limit: int, clock_ms: ClusterMs, *, may_add_cpus: bool = False
    ) -> list[int]:
        """Return the numbers of up to `limit` instances that can start now, retries first.

        For a gang, return all instances or none. Only instances that start `job.version` count; see
        `split_by_version`.
        """
        if job.held or job.cancelled or job.ended_at_ms is not None:
            return []
        if job.info.policy.is_gang:
            return self._startable_gang(job, clock_ms)
        if awaits_digest(job):
            limit = min(limit, 1 - self.number_running(job.info.name))
        limit = min(limit, job.info.policy.max_parallel - self.number_running(job.info.name))
        if self.is_limited_by_cpus(job.info.name) and not may_add_cpus:
            limit = min(limit, self.count_ranges_left(job.info.name, clock_ms))
        return self.next_numbers(job, limit, clock_ms)

    def next_numbers(self, job: JobRecord, limit: int, clock_ms: ClusterMs) -> list[int]:
        """Return the numbers of the next instances to run, ignoring `max_parallel`."""
        if limit <= 0:
            return []
        name = job.info.name
        starting = self.starts.numbers.get(name, ())
        waiting = list(islice(self.registry.jobs.waiting.get(name, ()), WAITING_CHECKED))
        due = (
            number
            for number in waiting
            if number not in starting
            and number < job.info.count
            and not _is_backing_off(self.registry.jobs.instances[name][number], clock_ms)
            and self._has_version(job, number)
        )
        overdue = (
            number
            for number in self.lost.replaceable.get(name, ())
            if number not in starting and self.find_predecessor(name, number) is not None
        )
        found = list(islice(chain(overdue, due), limit))
        if len(waiting) < WAITING_CHECKED:
            new = self.list_unclaimed(job)
            matching = takewhile(lambda number: self._has_version(job, number), new)
            found += islice(matching, limit - len(found))
        return found

    def _has_version(self, job: JobRecord, number: int) -> bool:
        if not job.has_mixed_versions:
            return True
        return next_version(self.registry.jobs, job.info.name, number) == job.version

    def _startable_gang(self, job: JobRecord, clock_ms: ClusterMs) -> list[int]:
        name = job.info.name
        waiting = self.registry.jobs.waiting.get(name, {})
        if name in self.starts.numbers or self.registry.jobs.number_running(name):
            return []
        if not self._has_version(job, 0):
            return []
        if any(
            _is_backing_off(self.registry.jobs.instances[name][number], clock_ms)
            for number in waiting
        ):
            return []
        return [*waiting, *job.never_tried]

    def begin_start(self, job: JobInfo, start: StartInstances) -> None:
        """Record a proposed start. The caller must requeue the job, which begins its next wait."""
        name = job.name
        is_preempting = name in self.preemption.unfinished and name in self.reservations.by_job
        if not is_preempting:
            self.preemption.unfinished.discard(name)
            self.waiting.end_wait(name)
        self.reservations.needs_review = True
        counts = self.starts.begin(start, job.run.template.resources)
        reservation = self.reservations.by_job.get(name)
        if reservation is None:
            return
        if (
            self.registry.jobs.records[name].at_version(reservation.version).version
            == start.version
        ):
            self.reservations.consume(name, counts)

    def wake_for_retry(self, job: JobRecord, from_ms: int = 0) -> None:
        """Note when a job has its next retry, at the cluster time `from_ms` or later."""
        name = job.info.name
        waiting = islice(self.registry.jobs.waiting.get(name, ()), WAITING_CHECKED)
        retries_ms = (
            self.registry.jobs.instances[name][number].not_before_ms for number in waiting
        )
        due = [retry_ms for retry_ms in retries_ms if retry_ms >= from_ms]
        if not due or job.held or job.cancelled:
            self.waiting.clear_retry(name)
        elif job.info.policy.is_gang:
            self.waiting.set_retry(name, max(due))  # A gang waits for its last instance.
        else:
            self.waiting.set_retry(name, min(due))


def _is_backing_off(instance: Instance, clock_ms: ClusterMs) -> bool:
    """Return whether the instance's retry delay has not elapsed.

    No delay exceeds `LONGEST_DELAY_MS`; a later time comes from a wrong clock.
    """
    return clock_ms < instance.not_before_ms <= clock_ms + LONGEST_DELAY_MS
