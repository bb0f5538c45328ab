"""The part of feasibility that concerns volumes, which pin an instance to the agent with its data.

All of it follows from the registry, so a new leader has nothing to rebuild.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property
from itertools import chain, islice
from typing import Final

from trimast.master.leader.allocator.shares import times_within
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.scheduler.memory.reservations import Purpose
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.master.leader.scheduler.whole_agents import ANY_AGENT
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.version_targets import next_version
from trimast.master.registry.jobs.volumes import (
    VolumeNeeds,
    count_storable,
    find_needs,
    quota_left_mib,
)
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId
from trimast.model.jobs.info import JobInfo
from trimast.model.resources import Resources

PINNED_MAX: Final = 1_000
"""The most instances of a job whose volumes are examined at a time."""


class Pins:
    """Where their volumes allow some instances of a job to start.

    A running instance is assumed to stop first.

    Attributes:
        homes: The agents that have data of these instances, whether or not they can start.
        pinned: The agent of each instance that has data, and that its volumes allow to start.
        new: The instances that have no data yet, and whose volumes fit into the quota.
        has_new: Whether any instance has no data yet.
        blocked: For each of the other instances, why it cannot start.
    """

    def __init__(self, state: JobScheduler, job: JobInfo, numbers: Iterable[int]) -> None:
        self._state = state
        self._job = job
        self.homes: set[AgentId] = set()
        self.pinned: dict[int, AgentId] = {}
        self.new: dict[int, VolumeNeeds] = {}
        self.has_new = False
        self.blocked: dict[int, str] = {}
        self._grown_mib: Counter[AgentId] = Counter()
        self._added: Counter[AgentId] = Counter()
        quota_mib = _measure_quota_mib(state, job)
        for number in numbers:
            needs = find_needs(state.registry, job, number)
            self.homes |= needs.homes
            self.has_new |= not needs.existing
            if reason := self._validate(number, needs, quota_mib):
                self.blocked[number] = reason
                continue
            quota_mib -= needs.quota_mib
            if needs.existing:
                home = needs.existing[0].agent_id
                self.pinned[number] = home
                self._grown_mib[home] += needs.disk_mib
                self._added[home] += needs.missing
            else:
                self.new[number] = needs
        self._pinned_on = Counter(self.pinned.values())

    def count_on(self, agent_id: AgentId) -> int:
        """Return how many of the instances may start on an agent, if none starts elsewhere."""
        return self._pinned_on[agent_id] + self.count_new_on(agent_id)

    def count_new_on(self, agent_id: AgentId) -> int:
        """Return for how many of the new instances an agent can create volumes."""
        if not self.new:
            return 0
        needs = next(iter(self.new.values()))
        storable = count_storable(self._state.registry, self._job, needs, agent_id)
        return min(len(self.new), storable)

    def count_left(self, agent_id: AgentId, placed: Mapping[AgentId, int]) -> int:
        """Return how many of the instances are left for an agent, after those that are placed."""
        new_placed = (Counter(placed) - self._pinned_on).total()
        pinned_left = max(0, self._pinned_on[agent_id] - placed.get(agent_id, 0))
        return pinned_left + max(0, len(self.new) - new_placed)

    @cached_property
    def _may_lack_volumes(self) -> bool:
        return any(find_agents_with_unknown_volumes(self._state))

    def _validate(self, number: int, needs: VolumeNeeds, quota_mib: int) -> str | None:
        registry = self._state.registry
        job = self._job
        if len(needs.homes) > 1:
            return "its volumes are on different agents"
        if needs.missing and self._may_lack_volumes:
            return "an absent agent may have data that the backup lacks; see: trimast hold list"
        instance = registry.jobs.instance(job.name, number)
        is_running = instance is not None and instance.is_running
        for writer in needs.writers:
            if not is_running or writer.key != registry.task_of_instance(job.name, number).key:
                return f"{writer.info.task_id} may still be writing there"
        if needs.quota_mib > quota_mib:
            return (
                f"the disk quota of role {job.policy.role} lacks {needs.quota_mib - quota_mib} MiB"
            )
        for home in needs.homes:
            # The volumes of the earlier instances grow on the same disk.
            together = needs._replace(
                disk_mib=needs.disk_mib + self._grown_mib[home],
                missing=needs.missing + self._added[home],
            )
            if not count_storable(registry, job, together, home):
                return "that agent has no room for more or larger volumes"
        return None


def find_agents_with_unknown_volumes(state: LeaderContext) -> Iterator[AgentId]:
    """Yield the agents that may have volumes which the backup lacks, while a restore is held.

    A link alone is not enough, because the volumes of an agent are adopted after its admission.
    """
    if not state.registry.restore.is_held:
        return
    for agent in state.registry.agents.values():
        if not agent.is_removed and state.agents.active_link(agent.agent_id) is None:
            yield agent.agent_id


def _measure_quota_mib(state: LeaderContext, job: JobInfo) -> int:
    """Return the disk quota that is left for volumes, beside the sandbox of one instance."""
    left_mib = quota_left_mib(state.registry, job.policy.role)
    state.update_shares()
    headroom = state.allocator.order.headroom(job.policy.role, ())
    if "disk" not in headroom:
        return left_mib
    spare_milli = headroom["disk"] - job.run.template.resources.scalar_milli("disk")
    return max(0, min(left_mib, spare_milli // 1000))


def list_next_starts(state: JobScheduler, job: JobInfo) -> list[int]:
    """Return the waiting instances, or else all, since the next start is then a replacement."""
    jobs = state.registry.jobs
    record = jobs.records.get(job.name)
    waiting: list[int] = []
    if record is not None:
        starting = state.starts.numbers.get(job.name, ())
        numbers = islice(chain(jobs.waiting.get(job.name, ()), record.never_tried), PINNED_MAX)
        waiting = [number for number in numbers if number < job.count and number not in starting]
        if record.has_mixed_versions:
            waiting = [
                number
                for number in waiting
                if _version_to_start(state.registry, record, number).runs_like(job)
            ]
    return waiting or list(range(min(job.count or 1, PINNED_MAX)))


def _version_to_start(registry: RegistryState, job: JobRecord, number: int) -> JobInfo:
    return job.at_version(next_version(registry.jobs, job.info.name, number)).info


def keep_room_on(
    state: JobScheduler, agent_id: AgentId, against: JobInfo | None = None
) -> list[Resources]:
    """Return what a job, or any framework, must leave to services that can run only on an agent.

    Otherwise, a full cluster would take their room during each restart delay and each reboot.
    """
    if agent_id not in state.registry.volumes:
        return []
    reservations = state.reservations
    if against is not None and _has_reserved(state, against, agent_id):
        return []  # Instances were stopped on the promise of that room.
    kept: list[Resources] = []
    for job in sorted(_list_waiting_on(state, agent_id), key=_rank):
        if against is not None and job.name == against.name:
            break  # It goes before the rest, or two services could block each other forever.
        if not _has_reserved(state, job, agent_id):
            kept.append(job.run.template.resources.amounts)
            if job.policy.is_exclusive:
                kept.append(ANY_AGENT)
            reservations.kept_on.setdefault(job.name, {})[agent_id] = None
    return kept


def _rank(job: JobInfo) -> tuple[int, str]:
    return -job.policy.priority, job.name


def _has_reserved(state: JobScheduler, job: JobInfo, agent_id: AgentId) -> bool:
    reservation = state.reservations.by_job.get(job.name)
    if reservation is None or reservation.purpose is Purpose.STARVATION:
        return False
    return agent_id in reservation.agents


def _list_waiting_on(state: JobScheduler, agent_id: AgentId) -> Iterator[JobInfo]:
    """Yield a service for each of its instances that lacks nothing but room on this agent."""
    registry = state.registry
    users = (volume.last_user for volume in registry.job_volumes_on(agent_id))
    for name, number in dict.fromkeys((user.job, user.number) for user in users if user):
        record = registry.jobs.records.get(name)
        if record is None or not _is_waiting(state, record, number):
            continue
        job = _version_to_start(state.registry, record, number)
        needs = find_needs(registry, job, number)
        needed = job.run.template.resources
        headroom = state.allocator.order.headroom(job.policy.role, ())
        if (
            needs.homes == {agent_id}
            and not needs.writers
            and registry.agents[agent_id].satisfies(job)
            and registry.agents[agent_id].admits(job)
            and registry.total_on(agent_id).covers(needed)
            and times_within(needed, headroom, 1)
        ):
            yield job


def _is_waiting(state: JobScheduler, job: JobRecord, number: int) -> bool:
    info = job.info
    if not info.policy.is_service or job.held or job.cancelled or number >= info.count:
        return False
    if number in state.starts.numbers.get(info.name, ()):
        return False
    if state.number_running(info.name) >= info.policy.max_parallel:
        return False
    instance = state.registry.jobs.instance(info.name, number)
    if instance is None:
        return number >= job.next or bool(job.again >> number & 1)
    return not instance.is_running
