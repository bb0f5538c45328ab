"""The resources and quotas that are set aside for jobs."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from msgspec import Struct, field

from trimast.master.leader.scheduler.memory.outlooks import NEVER_MS, Exit, Outlooks
from trimast.master.leader.scheduler.time_limits import longest_stay_ms
from trimast.master.leader.scheduler.whole_agents import ANY_AGENT
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.collections import drop_key
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import TaskRecord
from trimast.model.gpu_shares import gpus_of, share_in, without_share
from trimast.model.ids import AgentId, JobName, TaskKey
from trimast.model.jobs.info import InstanceId, JobInfo
from trimast.model.resources import NOTHING, Resources, total_scalars

_Tasks = Mapping[TaskKey, TaskRecord]


class Purpose(Enum):
    STARVATION = auto()
    """Smaller instances have overtaken the job for a long time."""
    PREEMPTION = auto()
    """Other instances were stopped for the job."""
    REPLACEMENT = auto()
    """Instances of the service were stopped, and must be able to start again."""


class Leaving(NamedTuple):
    """The tasks of an agent that exit before the reserved job starts, and their scalars."""

    exits: Sequence[Exit] = ()
    total: Resources = NOTHING


class Reservation(Struct):
    """Room for some instances of a job, in its role's quota and optionally on agents.

    Attributes:
        per_instance: The scalar resources of one instance.
        agents: The number of instances on each agent. It is empty if only the quota is reserved.
        replaces: The attempts that are being stopped, by instance number.
        priority: The priority of the job.
        awaits_agents: Whether it is from the former leader, and agents are still reconnecting.
            Until they have, its job may seem to fit nowhere.
        version: The version of the instances, for `JobRecord.at_version`.
        awaits_slot: Whether a surge waits for whichever of the agents has room first.
        has_volumes: Whether the job has named volumes.
        held_since_ms: The cluster time since which a starving job has held each agent.
        starts_ms: When that job starts on each agent at the latest, where time limits show it.
        leaving: The tasks whose resources that job will get. See `Reservations.set_leaving`.
        searched_ms: The time of the last search for a better place.
        outlooks: The last forecast for each agent, reserved or not.
        whole: For an exclusive job, what an instance counts against the quota; otherwise None.
    """

    purpose: Purpose
    role: str
    per_instance: Resources
    instances: int
    agents: Counter[AgentId]
    made_ms: int
    replaces: dict[int, int] = field(default_factory=dict)
    priority: int = 0
    awaits_agents: bool = False
    version: int = 0
    awaits_slot: bool = False
    has_volumes: bool = False
    held_since_ms: dict[AgentId, int] = field(default_factory=dict)
    starts_ms: dict[AgentId, int] = field(default_factory=dict)
    leaving: dict[AgentId, Leaving] = field(default_factory=dict)
    searched_ms: int = 0
    outlooks: Outlooks = field(default_factory=dict)
    whole: Resources | None = None

    @classmethod
    def of(
        cls, job: JobRecord, purpose: Purpose, agents: Counter[AgentId], now_ms: int
    ) -> Reservation:
        """Return a reservation for instances of `job.version` on these agents."""
        amounts = job.info.run.template.resources.amounts
        return cls(
            purpose=purpose,
            role=job.info.policy.role,
            per_instance=amounts,
            instances=agents.total(),
            agents=agents,
            made_ms=now_ms,
            priority=job.info.policy.priority,
            version=job.version,
            has_volumes=bool(job.info.run.claims),
            whole=amounts if job.info.policy.is_exclusive else None,
        )

    def yields_to(self, job: JobInfo) -> bool:
        """Return whether a job may ignore this reservation.

        A long wait does not put a job ahead of services, or of higher priorities in its role.
        Neither does a surge, whose old instance still serves, keep another service down.
        """
        if self.awaits_slot:
            return job.policy.is_service
        is_above = job.policy.role == self.role and job.policy.priority > self.priority
        return self.purpose is Purpose.STARVATION and (job.policy.is_service or is_above)

    def may_lend_to(self, job: JobInfo) -> bool:
        """Return whether the room could be taken back from a job, whatever its time limit."""
        if job.policy.is_at_most_once:
            return False  # It could fail for good if it had to be stopped.
        return not (self.has_volumes and job.run.claims)  # A volume keeps its disk space.

    def lends_to(self, job: JobInfo, agent_id: AgentId, now_ms: int) -> bool:
        """Return whether an instance that starts now is gone before the room is needed."""
        start_ms = self.starts_ms.get(agent_id)
        if start_ms is None or not self.may_lend_to(job):
            return False
        stay_ms = longest_stay_ms(job)
        return stay_ms is not None and now_ms + stay_ms <= start_ms

    def count_needed(self, agent_id: AgentId) -> Resources:
        """Return what the job needs of an agent, without shares of a GPU."""
        needed = without_share(self.per_instance).times(self.agents[agent_id])
        return needed if self.whole is None else needed + ANY_AGENT

    def count_missing(self, agent_id: AgentId) -> Resources:
        """Return what the job needs of an agent's free resources, beside those of leaving tasks.

        Shares of a GPU are left out, because their sum says nothing about devices.
        """
        needed = self.count_needed(agent_id)
        leaving = self.leaving.get(agent_id)
        return needed if leaving is None else needed - needed.common(leaving.total)


class Reservations(Struct):
    """All reservations, oldest first.

    Invariants:
        - A job has at most one reservation.
        - `by_agent` lists a job exactly for the agents of its reservation, also oldest first.
        - A reservation has no more instances on agents than it has in total, unless `awaits_slot`.
        - Every release is recorded until `clear_released`. It frees nothing in the ledger, so
          nothing else would wake those who wait for the room.

    Attributes:
        released: The agents on which reserved resources have become available to others.
        has_released: Whether any reservation has ended or shrunk.
        kept_on: The agents on which room was denied to others for a service with volumes.
        stored: The jobs for which the registry may have a reservation, or should have one.
        now_ms: The time of the current allocation or step of `maintenance`, or else of the last.
        maintenance: The rest of the pass that makes, moves and drops reservations.
        needs_review: Whether an input of that pass has changed since the last one began.
        next_pass_ms: When the results of the last pass expire, even if nothing changes.
    """

    by_job: dict[JobName, Reservation] = field(default_factory=dict)
    by_agent: dict[AgentId, dict[JobName, None]] = field(default_factory=dict)
    released: dict[AgentId, None] = field(default_factory=dict)
    has_released: bool = False
    kept_on: dict[JobName, dict[AgentId, None]] = field(default_factory=dict)
    stored: dict[JobName, None] = field(default_factory=dict)
    now_ms: int = 0
    maintenance: Iterator[Sequence[InstanceId]] | None = None
    needs_review: bool = False
    next_pass_ms: int = NEVER_MS

    def review_by(self, due_ms: int) -> None:
        """Ask for another pass at this time. Passes are at least a tick apart."""
        self.next_pass_ms = min(self.next_pass_ms, due_ms)

    def put(self, name: JobName, reservation: Reservation) -> None:
        self.needs_review = True
        self.drop(name)
        self.by_job[name] = reservation
        self.stored[name] = None
        for agent_id in reservation.agents:
            self.by_agent.setdefault(agent_id, {})[name] = None

    def drop(self, name: JobName) -> None:
        reservation = self.by_job.pop(name, None)
        if reservation is not None:
            self.needs_review = True
            self.has_released = True
            for agent_id in reservation.agents:
                drop_key(self.by_agent, agent_id, name)
                self.released[agent_id] = None

    def holds(self, name: JobName, agents: Counter[AgentId]) -> bool:
        """Return whether a job's reservation is unchanged since `agents` was read from it."""
        return name in self.by_job and self.by_job[name].agents is agents

    def move(self, name: JobName, agents: Counter[AgentId], clock_ms: ClusterMs) -> None:
        """Give a reservation other agents. It keeps its rank in the quota."""
        reservation = self.by_job[name]
        self._set_agents(name, agents)
        for agent_id in agents:
            self.by_agent.setdefault(agent_id, {})[name] = None
            reservation.held_since_ms.setdefault(agent_id, clock_ms)

    def set_starts(self, name: JobName, starts_ms: dict[AgentId, int]) -> None:
        """Record the expected starts of a job. A later start leaves room for more backfill."""
        reservation = self.by_job[name]
        for agent_id, start_ms in starts_ms.items():
            if start_ms > max(self.now_ms, reservation.starts_ms.get(agent_id, 0)):
                self.note_released([agent_id])
        for agent_id, start_ms in reservation.starts_ms.items():
            if starts_ms.get(agent_id, 0) < start_ms:
                reservation.leaving.pop(agent_id, None)
        reservation.starts_ms = starts_ms

    def set_leaving(
        self, name: JobName, agent_id: AgentId, exits: Iterable[Exit], tasks: _Tasks
    ) -> None:
        """Record the tasks that exit before a job starts on an agent, unless they have already.

        The job gets their resources, so it withholds that much less of the free ones. The rest are
        the "extra nodes" of EASY, which other jobs may use for any time.
        """
        left = [e for e in exits if (task := tasks.get(e.task_key)) and task.holds_resources]
        total = total_scalars(without_share(exit_.resources) for exit_ in left)
        self.by_job[name].leaving[agent_id] = Leaving(left, total)

    def forget_exited(self, agent_id: AgentId, tasks: _Tasks) -> None:
        """Update the leaving tasks of an agent. Call this before its freed resources are used."""
        for name in self.by_agent.get(agent_id, ()):
            if leaving := self.by_job[name].leaving.get(agent_id):
                self.set_leaving(name, agent_id, leaving.exits, tasks)

    def note_released(self, agent_ids: Collection[AgentId]) -> None:
        """Record that room which was withheld on these agents may be available again."""
        self.has_released = True
        self.released.update(dict.fromkeys(agent_ids))

    def clear_released(self) -> None:
        self.has_released = False
        self.released.clear()

    def with_purpose(self, purpose: Purpose) -> dict[JobName, Reservation]:
        return {
            name: reservation
            for name, reservation in self.by_job.items()
            if reservation.purpose is purpose
        }

    def consume(self, name: JobName, started: Mapping[AgentId, int]) -> None:
        """Shrink a job's reservation by the instances that it starts, there or elsewhere."""
        reservation = self.by_job.get(name)
        if reservation is None:
            return
        reservation.instances -= sum(started.values())
        if reservation.instances <= 0:
            self.drop(name)
            return
        # An instance that starts elsewhere gives up the room on the last of the reserved agents.
        left = list((reservation.agents - Counter(started)).elements())[: reservation.instances]
        self._set_agents(name, Counter(left))

    def _set_agents(self, name: JobName, agents: Counter[AgentId]) -> None:
        reservation = self.by_job[name]
        before = reservation.agents
        reservation.agents = agents
        self.has_released = True
        for agent_id in before - reservation.agents:
            self.released[agent_id] = None
            if agent_id not in reservation.agents:
                drop_key(self.by_agent, agent_id, name)
                reservation.held_since_ms.pop(agent_id, None)
                reservation.starts_ms.pop(agent_id, None)
                reservation.leaving.pop(agent_id, None)

    def release_spare_slots(self, name: JobName) -> None:
        """Keep only as many slots on agents as a job's reservation has instances."""
        self.consume(name, started={})

    def on(
        self, agent_id: AgentId, against: JobInfo | None = None, *, may_backfill: bool = False
    ) -> list[Resources]:
        """Return the resources of an agent that this job, or any framework, must leave alone.

        Each share of a GPU is an item of its own.
        """
        reserved: list[Resources] = []
        for reservation in self._binding(self.by_agent.get(agent_id, ()), against):
            count = reservation.agents[agent_id]
            if against is None or not may_backfill:
                reserved.append(reservation.count_needed(agent_id))
            elif reservation.lends_to(against, agent_id, self.now_ms):
                continue
            else:
                reserved.append(reservation.count_missing(agent_id))
            if share := share_in(reservation.per_instance):
                reserved += [gpus_of(share)] * count
        return reserved

    def quota_against(self, against: JobInfo | None = None) -> Iterator[tuple[str, Resources]]:
        """Yield the roles and amounts that count against quotas for this job, or any framework."""
        for reservation in self._binding(self.by_job, against):
            size = reservation.whole or reservation.per_instance
            yield reservation.role, size.times(reservation.instances)

    def _binding(self, names: Collection[JobName], job: JobInfo | None) -> Iterator[Reservation]:
        """Yield the reservations that a job must respect.

        A job's reservation outranks later ones, or two jobs could block each other forever. But
        room that instances were stopped for is never given to a job that has merely waited.
        """
        held_for: Purpose | None = None  # It is set once the job's own reservation is passed.
        for name in names:
            reservation = self.by_job[name]
            if job is not None and name == job.name:
                held_for = reservation.purpose
            elif job is None or not reservation.yields_to(job):
                is_older = held_for is None
                is_stronger = (
                    held_for is Purpose.STARVATION and reservation.purpose is not Purpose.STARVATION
                )
                if is_older or is_stronger:
                    yield reservation
