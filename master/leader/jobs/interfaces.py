"""The parts of the leader's state that several files of the scheduler need together.

`Cluster`, `PlanContext` and `QueueContext` each extend the one before. None can propose a command
or reach a framework's stream. A part that only one file needs is a parameter, or in an interface of
that file. `JobScheduler` satisfies the interfaces to the memory, and documents their members.
"""

from typing import Protocol

from trimast.master.leader.allocator.allocator import Allocator
from trimast.master.leader.interfaces import AgentResources, Clocks, Timers
from trimast.master.leader.jobs.memory.agent_index import AgentIndex
from trimast.master.leader.jobs.memory.failing_agents import FailingAgents
from trimast.master.leader.jobs.memory.inheritance import Inheritance
from trimast.master.leader.jobs.memory.proposals import PendingStarts
from trimast.master.leader.jobs.memory.queue import JobQueue
from trimast.master.leader.jobs.memory.reservations import Reservations
from trimast.master.leader.jobs.memory.rollouts import Rollouts
from trimast.master.leader.jobs.memory.searches import Searches
from trimast.master.leader.jobs.memory.waiting_jobs import RequeueBacklog, WaitingJobs
from trimast.master.leader.jobs.memory.warm_agents import WarmAgents
from trimast.master.leader.settings import LeaderSettings
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.jobs.records import JobRecord
from trimast.model.ids import JobName


class ClusterMemory(Protocol):
    """The memory that decides where an instance fits."""

    agents: AgentIndex
    failing: FailingAgents
    warm: WarmAgents
    starts: PendingStarts
    reservations: Reservations
    backlog: RequeueBacklog
    """An update of `agents` notes here that the waiting jobs must be reassessed."""

    def number_running(self, name: JobName) -> int: ...


class Cluster(AgentResources, Protocol):
    """Agents, quotas and the claims on them. It has neither the queue nor the clock."""

    allocator: Allocator

    @property
    def jobs(self) -> ClusterMemory: ...

    def update_shares(self) -> None: ...


class PlanMemory(ClusterMemory, Protocol):
    """Adds the jobs and instances that wait, and the services that are being replaced."""

    queue: JobQueue
    waiting: WaitingJobs
    rollouts: Rollouts
    inheritance: Inheritance

    @property
    def is_order_known(self) -> bool: ...

    def startable(self, job: JobRecord, limit: int, clock_ms: ClusterMs) -> list[int]: ...

    def next_numbers(self, job: JobRecord, limit: int, clock_ms: ClusterMs) -> list[int]: ...

    def is_down_in_update(self, name: JobName) -> bool: ...


class PlanContext(Cluster, Clocks, Protocol):
    """The cluster and the work that waits for it. It cannot set a timer or call `update_jobs`."""

    settings: LeaderSettings

    @property
    def jobs(self) -> PlanMemory: ...


class QueueMemory(PlanMemory, Protocol):
    """Adds the bookkeeping for a job that enters or leaves the queue."""

    searches: Searches

    def track(self, name: JobName) -> None: ...

    def wake_for_retry(self, job: JobRecord, from_ms: int = 0) -> None: ...


class QueueContext(PlanContext, Timers, Protocol):
    """The parts that move jobs into and out of the queue, and give their roles a turn."""

    @property
    def jobs(self) -> QueueMemory: ...
