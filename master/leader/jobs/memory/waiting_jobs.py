"""Records since when jobs wait, what they wait for, and which ones to examine again."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from trimast.master.leader.jobs.memory.batches import take_batch
from trimast.master.leader.jobs.memory.starving_jobs import StarvingJobs
from trimast.master.registry.clock import ClusterMs
from trimast.model.ids import AgentId, JobName


@dataclass(slots=True)
class WaitingJobs:
    """The waiting times of queued jobs, and the jobs that wait outside the queue.

    Invariants, which `requeue` restores after each change of a job:
        - `since_ms` has exactly the queued jobs, in the order in which their waits began.
        - No job is both queued and `unschedulable`.

    Attributes:
        since_ms: The cluster time at which each queued job was enqueued by this leader, or last
            started an instance.
        starving: The same jobs, in the order in which they get reservations.
        unschedulable: The jobs that must wait until agents, quotas or they themselves change.
        blocked_by_services: The jobs that are unschedulable until an instance of a service exits.
        retry_at_ms: The cluster time of each job's next retry.
        backing_off: The jobs to requeue at the next tick, because time alone may help them.
    """

    since_ms: dict[JobName, int] = field(default_factory=dict)
    unschedulable: dict[JobName, None] = field(default_factory=dict)
    blocked_by_services: dict[JobName, None] = field(default_factory=dict)
    retry_at_ms: dict[JobName, int] = field(default_factory=dict)
    backing_off: dict[JobName, None] = field(default_factory=dict)
    starving: StarvingJobs = field(default_factory=StarvingJobs)

    def begin_wait(self, name: JobName, clock_ms: ClusterMs) -> None:
        """Record that a job is queued. A wait that has begun already continues."""
        self.since_ms.setdefault(name, clock_ms)

    def end_wait(self, name: JobName) -> None:
        self.since_ms.pop(name, None)
        self.starving.remove(name)

    def back_off(self, name: JobName) -> None:
        """Examine a job again at the next tick, even if no event wakes it."""
        self.backing_off[name] = None

    def take_due(self, clock_ms: ClusterMs, backing_off_max: int) -> list[JobName]:
        """Return the jobs whose retry is due, followed by a batch of those that back off."""
        due = [name for name, retry_ms in self.retry_at_ms.items() if retry_ms <= clock_ms]
        return due + take_batch(self.backing_off, backing_off_max)

    def forget(self, name: JobName) -> None:
        """Forget what a finished job was waiting for."""
        self.blocked_by_services.pop(name, None)
        self.retry_at_ms.pop(name, None)


@dataclass(slots=True)
class RequeueBacklog:
    """The jobs to examine in later batches, because one event may affect thousands.

    Invariants:
        - An entry is only a hint. The job is looked up and judged again when its batch is due.

    Attributes:
        outdated: The jobs to requeue.
        doomed: The jobs to cancel, because a dependency has not succeeded.
        is_cluster_changed: Whether agents or quotas have changed since jobs were last reassessed.
        reassess_ms: The earliest time of the next reassessment, if there are many jobs.
        unexamined_agents: The rest of the check whether services block a job, while one runs.
    """

    outdated: dict[JobName, None] = field(default_factory=dict)
    doomed: dict[JobName, None] = field(default_factory=dict)
    is_cluster_changed: bool = False
    reassess_ms: int = 0
    unexamined_agents: dict[AgentId, None] | None = None

    def add(self, names: Iterable[JobName]) -> None:
        self.outdated.update(dict.fromkeys(names))

    def reexamine(self, agent_ids: Iterable[AgentId]) -> None:
        """Note that these agents may have gained room beside their services.

        A running check may have passed them already. It would then set its job aside after the
        only event that wakes the job.
        """
        if self.unexamined_agents is not None:
            self.unexamined_agents.update(dict.fromkeys(agent_ids))

    def begin_reassessment(self, waiting: WaitingJobs, next_ms: int) -> None:
        """Mark all waiting jobs as outdated. A change may also make a queued job unschedulable."""
        self.is_cluster_changed = False
        self.reassess_ms = next_ms
        waiting.blocked_by_services.clear()
        self.outdated |= waiting.unschedulable
        self.add(waiting.since_ms)
