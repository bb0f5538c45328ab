"""Decides whether instances of a job can start, and why not.

Every part of the scheduler takes a `Snapshot`, changes it to its hypothesis, and calls `assess`.
No other module of the leader has a rule about where or when an instance may run.
"""

import copy
from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from enum import Enum, StrEnum, auto
from functools import reduce
from typing import Final, NamedTuple

from trimast.master.leader.allocator.scarcity import count_unneeded, scarce_names
from trimast.master.leader.allocator.shares import times_within
from trimast.master.leader.closing_times import find_closing_ms
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.liveness.availability import Unavailability, find_unavailability
from trimast.master.leader.scheduler.memory.agent_index import (
    NO_RULES,
    AgentRules,
    Capacity,
    EligibleAgents,
)
from trimast.master.leader.scheduler.memory.environments import EnvironmentKey, key_of
from trimast.master.leader.scheduler.memory.needs import is_imagined
from trimast.master.leader.scheduler.memory.reservations import Purpose
from trimast.master.leader.scheduler.ready_agents import update_agent_index
from trimast.master.leader.scheduler.room import UNLIMITED, Room
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.master.leader.scheduler.time_limits import longest_stay_ms
from trimast.master.leader.scheduler.user_limits import find_user_headroom
from trimast.master.leader.scheduler.volume_pins import Pins, keep_room_on, list_next_starts
from trimast.master.leader.scheduler.whole_agents import exceeds_limits, is_taken, size_on
from trimast.master.leader.served_users import is_served
from trimast.master.leader.usable_resources import usable_free, usable_loads, usable_total
from trimast.master.registry.job_commands.concurrency import number_active
from trimast.master.registry.jobs.teams import find_payer
from trimast.master.registry.records import Participant, Restriction, TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.attributes import Attribute
from trimast.model.container import Network
from trimast.model.framework import Offer
from trimast.model.gpu_shares import (
    NO_LOADS,
    NO_SLOT,
    SlotLoads,
    count_tasks,
    find_open_slot,
    gpus_of,
    share_in,
)
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.info import JOBS, JobInfo, host_volumes_of
from trimast.model.jobs.rules import validate_job_rules
from trimast.model.ports import number_of_ports
from trimast.model.resources import NOTHING, Resources

_ELIGIBLE_CACHED_MAX: Final = 1_000


class Obstacle(StrEnum):
    """The reason why a job cannot start an instance, or a gang all of them."""

    QUOTA_TOO_SMALL = "quota_too_small"
    """It exceeds a limit of its role even if nothing else runs there."""
    RULE = "rule"
    """It exceeds a maximum, which was set after its submission."""
    USER_LIMIT = "user_limit"
    NO_AGENT = "no_agent"
    """The ready agents could not run it even if they were idle."""
    MAX_PER_AGENT = "max_per_agent"
    MAX_PARALLEL = "max_parallel"
    QUOTA = "quota"
    GUARANTEES = "guarantees"
    """The free resources are set aside for the guarantees of other roles."""
    BUSY = "busy"


class UnschedulableReason(StrEnum):
    """The reason why one agent cannot run an instance of a particular job."""

    CONSTRAINT = "constraint"
    """The agent's attributes do not match `constraints`."""
    RESTRICTED = "restricted"
    """The agent is kept for other roles, or for work that needs GPUs."""
    NOT_SERVED = "not_served"
    """The agent cannot separate users, and its operator has not named the job's owner."""
    NO_BRIDGE = "no_bridge"
    """The agent cannot give tasks their own IP address."""
    NO_NODE = "no_node"
    """The agent cannot be one of the machines of a job with `nodes`."""
    NO_VOLUME = "no_volume"
    """The agent does not allow a volume of the job."""
    NO_DATA = "no_data"
    """The agent neither has nor can create free volumes for a waiting instance."""
    TOO_SMALL = "too_small"
    """The agent could not run the instance even if it were idle."""
    TOO_LARGE = "too_large"
    """The job is exclusive, and the whole agent exceeds a quota or a rule."""
    MAX_PER_AGENT = "max_per_agent"
    """The agent already runs `max_per_agent` instances of the job."""
    CLOSING = "closing"
    """The instance might still run at the agent's planned drain, or in its maintenance window."""
    FAILING = "failing"
    """Every instance of the job fails on the agent."""
    RESERVED = "reserved"
    """The free resources are reserved for another job."""
    BUSY = "busy"
    """The agent lacks free resources at the moment."""

    @property
    def is_permanent(self) -> bool:
        return self in {
            UnschedulableReason.CONSTRAINT,
            UnschedulableReason.RESTRICTED,
            UnschedulableReason.NOT_SERVED,
            UnschedulableReason.NO_BRIDGE,
            UnschedulableReason.NO_NODE,
            UnschedulableReason.NO_VOLUME,
            UnschedulableReason.TOO_SMALL,
            UnschedulableReason.TOO_LARGE,
        }


class Preference(Enum):
    """A kind of agent that a sample of a large cluster must not miss."""

    IDLE = auto()
    OPEN_SLOT = auto()
    """One of its shared GPUs has room for the job's share."""


class Verdict(NamedTuple):
    """How many instances can start, and the obstacle if that is none."""

    instances: int
    obstacle: Obstacle | None = None


class Snapshot:
    """The committed state and the proposals in flight, as far as they concern one job.

    Args:
        may_backfill: Whether the instances would start at once, and so may use reserved room that
            they leave in time, or that leaving tasks make up for.
        is_barred: Returns whether the job must leave all free resources of an agent alone.

    Attributes:
        rooms: The agents that are under consideration.
        released: The resources that are assumed to be freed, by holder.
        stopped: The number of the job's own instances that are assumed to be stopped.
        replaced: The number of its overdue attempts, whose successors take over their quota.
        planned: The resources that each role is assumed to use in addition.
        may_grow: Whether machines are assumed to be added, so that guarantees set nothing aside.
        pins: Where the instances under consideration have their data; None without volumes.
        size: What an instance of an exclusive job is assumed to take, or None for the least.
    """

    def __init__(
        self,
        state: JobScheduler,
        job: JobInfo,
        agent_ids: Iterable[AgentId] = (),
        *,
        may_backfill: bool = True,
        is_barred: Callable[[AgentId], bool] | None = None,
    ) -> None:
        self.cluster: Final = state
        self.job: Final = job
        self.rooms: dict[AgentId, Room] = {}
        self.released: dict[Participant, Resources] = {}
        self.stopped = 0
        self.replaced = state.lost.count_replaceable(job.name)
        self.planned: dict[str, Resources] = {}
        self.may_grow = False
        self.pins: Pins | None = None
        self.size: Resources | None = None
        if job.run.claims:
            self.consider(list_next_starts(state, job))
        self._may_backfill = may_backfill
        self._is_barred = is_barred
        self._running = state.registry.jobs.running_on(job.name)
        self._starting = state.starts.on_agents.get(job.name) or Counter()
        self._failing = state.failing.of(job.name)
        record = state.registry.jobs.records.get(job.name)
        self.environment: Final = None if record is None else key_of(record)
        for agent_id in agent_ids:
            if agent_id in state.registry.agents:
                self.add(agent_id)

    def add(self, agent_id: AgentId) -> Room:
        """Take a registered agent into consideration."""
        cluster = self.cluster
        link = cluster.agents.active_link(agent_id)
        free = usable_free(cluster, agent_id)
        if self._is_barred is not None and self._is_barred(agent_id):
            free = NOTHING
        # A service on every agent frees its part of a taken one whenever it restarts.
        may_be_resident = self.job.policy.is_on_every_agent or is_imagined(self.job)
        if not may_be_resident and is_taken(cluster.registry, agent_id):
            free -= Resources.of({"cpus": free.scalar_milli("cpus")})
        room = Room(
            cluster.registry.agents[agent_id],
            usable_total(cluster, agent_id),
            free,
            running=self.running_on(agent_id),
            is_failing=agent_id in self._failing,
            is_releasable=agent_id in cluster.registry.pool_machines
            and _is_idle(cluster, agent_id),
            status=cluster.agents.status(agent_id),
            can_bridge=link is None or link.can_bridge,
            can_be_node=link is None or link.can_be_node,
            volume_roots=("/",) if link is None else link.volume_roots,
            loads=usable_loads(cluster, agent_id),
        )
        if self.job.policy.is_exclusive:
            room.whole = size_on(cluster, self.job, agent_id)
            room.is_too_large = exceeds_limits(cluster, self.job, room.whole)
        if self.environment is not None:
            room.builds = _count_builds(cluster, agent_id, self.environment)
        if link is not None and link.served_users is not None:
            room.serves_owner = serves_job(cluster.registry, link.served_users, self.job)
        if room.agent.planned_drain or cluster.registry.machines:
            room.time_left_ms = _time_until(cluster, find_closing_ms(cluster, room.agent))
        self.rooms[agent_id] = room
        if self.pins is not None:
            room.volume_slots = self.pins.count_on(agent_id)
            # Avoiding an agent cannot help an instance that has no other.
            room.is_failing &= agent_id not in self.pins.homes
        kept = keep_room_on(cluster, agent_id, self.job)
        reservations = cluster.reservations
        if kept or agent_id in reservations.by_agent:
            reserved = reservations.on(agent_id, self.job, may_backfill=self._may_backfill)
            room.withhold(reserved + kept)
        return room

    def find_size(self) -> Resources:
        """Return what one instance counts against quotas and limits."""
        job = self.job
        if job.policy.is_exclusive and self.size is None:
            groups = (agent_ids for _, agent_ids in _eligible_agents(self.cluster, job))
            sizes = [size_on(self.cluster, job, agent_ids[0]) for agent_ids in groups if agent_ids]
            self.size = reduce(Resources.common, sizes) if sizes else None
        return self.size or job.run.template.resources

    def consider(self, numbers: Iterable[int]) -> Pins:
        """Assume that these instances of a job with volumes are the ones to start."""
        self.pins = Pins(self.cluster, self.job, numbers)
        for agent_id, room in self.rooms.items():
            room.volume_slots = self.pins.count_on(agent_id)
        return self.pins

    def count_left(self, agent_id: AgentId, placed: Mapping[AgentId, int], limit: int) -> int:
        """Return how many instances, up to `limit`, are neither placed nor pinned elsewhere."""
        if self.pins is None:
            return limit
        return min(limit, self.pins.count_left(agent_id, placed))

    def copy(self, agent_id: AgentId) -> Snapshot:
        """Return a snapshot in which the tasks of one agent can be released on trial."""
        other = copy.copy(self)
        other.released = dict(self.released)
        other.rooms = dict(self.rooms)
        if agent_id in self.rooms:
            other.rooms[agent_id] = copy.copy(self.rooms[agent_id])
        return other

    def running_on(self, agent_id: AgentId) -> int:
        return self._running.get(agent_id, 0) + self._starting.get(agent_id, 0)

    def release(self, task: TaskRecord) -> None:
        """Assume that a task which holds resources has terminated."""
        is_own = task.framework_id == JOBS and task.instance_id.job == self.job.name
        if is_own:
            self.stopped += 1
        has_lost = bool(self.cluster.ledger.accounts[task.agent_id].lost)
        if not (has_lost and self.cluster.registry.is_written_off(task)):
            self.release_quota(task.participant, task.info.resources)
        if (room := self.rooms.get(task.agent_id)) is not None:
            room.add_free(task.info.resources, task.gpu_slot)
            if is_own:
                room.running -= 1

    def rescind(self, offer: Offer) -> None:
        """Assume that an offer is rescinded."""
        self.release_quota(Participant(offer.framework_id, offer.role), offer.resources)
        if (room := self.rooms.get(offer.agent_id)) is not None:
            room.add_free(offer.resources)

    def release_quota(self, holder: Participant, resources: Resources) -> None:
        self.released[holder] = self.released.get(holder, NOTHING) + resources.amounts


def jobs_of(role: str) -> Participant:
    """Return the participant that stands for the jobs of a role in fair sharing."""
    return Participant(JOBS, role)


def assess(snapshot: Snapshot, wanted: int) -> Verdict:
    """Return how many of `wanted` instances can start. A gang starts all of them or none."""
    job = snapshot.job
    allowed, obstacle = assess_limits(snapshot, wanted)
    fitting = fill_agents(snapshot, allowed).total()
    least = wanted if job.policy.is_gang else 1
    if fitting >= least:
        return Verdict(fitting)
    # A lasting obstacle comes first, because removing any other would not help.
    return Verdict(0, find_lasting_obstacle(snapshot) or obstacle or Obstacle.BUSY)


def find_obstacle(snapshot: Snapshot) -> Obstacle | None:
    """Return what keeps a job from starting now. This adds only as many agents as it takes."""
    job = snapshot.job
    if obstacle := assess_limits(snapshot, job.min_started).obstacle:
        return obstacle
    missing = job.min_started - fill_agents(snapshot, job.min_started).total()
    agent_ids = candidate_agents(snapshot.cluster, job)
    while missing:
        agent_id = next(agent_ids, None)
        if agent_id is None:
            return Obstacle.BUSY
        if agent_id not in snapshot.rooms:
            missing -= count_placeable(job, snapshot.add(agent_id), missing)
    return None


def fill_agents(snapshot: Snapshot, count: int) -> Counter[AgentId]:
    """Return how many of `count` instances each agent takes, if they are filled in order."""
    agents = Counter[AgentId]()
    for agent_id, room in snapshot.rooms.items():
        if count <= 0:
            break
        fitting = count_placeable(snapshot.job, room, count)
        if fitting and (taken := snapshot.count_left(agent_id, agents, fitting)):
            agents[agent_id] = taken
            count -= taken
    return agents


def assess_limits(snapshot: Snapshot, wanted: int) -> Verdict:
    """Return the part of `assess` that needs no agents: `max_parallel`, rules and quotas."""
    cluster = snapshot.cluster
    job = snapshot.job
    least = wanted if job.policy.is_gang else 1
    # Proposed starts count, or two turns before a commit could both use the last slot.
    active = number_active(cluster.registry, job) + cluster.starts.count(job.name)
    count = min(wanted, job.policy.max_parallel - active + snapshot.stopped + snapshot.replaced)
    if count < least:
        return Verdict(0, Obstacle.MAX_PARALLEL)
    if cluster.registry.job_rules:
        count, obstacle = _assess_rules(snapshot, count)
        if count < least:
            return Verdict(0, obstacle or Obstacle.USER_LIMIT)
    order = cluster.allocator.order
    if not order.has_quotas:
        return Verdict(count)
    cluster.update_shares()
    needed = snapshot.find_size()
    released = dict(snapshot.released)
    if snapshot.replaced:
        holder = jobs_of(job.policy.role)
        released[holder] = released.get(holder, NOTHING) + needed.amounts.times(snapshot.replaced)
    with order.assuming(released=released):
        reserved = [*cluster.reservations.quota_against(job), *snapshot.planned.items()]
        count = times_within(needed, order.headroom(job.policy.role, reserved), count)
        if count < least:
            return Verdict(0, Obstacle.QUOTA)
        if snapshot.may_grow:
            return Verdict(count)
        unguaranteed = times_within(needed, order.unguaranteed(jobs_of(job.policy.role)), count)
    reservation = cluster.reservations.by_job.get(job.name)
    replacements = 0
    if reservation is not None and reservation.purpose is Purpose.REPLACEMENT:
        # These were stopped on the promise of a restart, which no guarantee of others may break.
        replacements = reservation.instances
    count = min(count, max(unguaranteed, replacements))
    if count < least:
        return Verdict(0, Obstacle.GUARANTEES)
    return Verdict(count)


def _assess_rules(snapshot: Snapshot, wanted: int) -> Verdict:
    job = snapshot.job
    registry = snapshot.cluster.registry
    record = registry.jobs.records.get(job.name)
    if record is None:
        return Verdict(wanted)  # An imagined job stands for those of all users.
    if validate_job_rules(registry.job_rules, job):
        return Verdict(0, Obstacle.RULE)
    needed = snapshot.find_size()
    left = find_user_headroom(snapshot.cluster, find_payer(registry, record), job.policy.role)
    # Only a service stops its own instances to make room. No room is reserved for other jobs.
    stopped = snapshot.stopped if job.policy.is_service else 0
    freed = needed.amounts.times(stopped + snapshot.replaced)
    allowed = {name: max(0, milli + freed.scalar_milli(name)) for name, milli in left.items()}
    return Verdict(times_within(needed, allowed, wanted))


def is_at_user_limit(state: JobScheduler, job: JobInfo) -> bool:
    """Return whether no room can help a batch job, because its user must first use less."""
    if not state.registry.job_rules or job.policy.is_service:
        return False
    return assess_limits(Snapshot(state, job), job.min_started).obstacle is Obstacle.USER_LIMIT


def find_lasting_obstacle(snapshot: Snapshot) -> Obstacle | None:
    """Return the part of `assess` that would hold even if all other jobs were gone."""
    cluster = snapshot.cluster
    job = snapshot.job
    least = job.min_started
    most = job.policy.max_per_agent or UNLIMITED
    if cluster.registry.job_rules and validate_job_rules(cluster.registry.job_rules, job):
        return Obstacle.RULE
    limits = cluster.allocator.order.limits_of(job.policy.role)
    if limits and times_within(snapshot.find_size(), limits, least) < least:
        return Obstacle.QUOTA_TOO_SMALL
    eligible = _eligible_agents(cluster, job)
    if sum(min(per_agent, most) * len(agent_ids) for per_agent, agent_ids in eligible) < least:
        return Obstacle.NO_AGENT
    pins = snapshot.pins
    if pins and not pins.has_new and pins.homes.isdisjoint(eligible_agents(cluster, job)):
        return Obstacle.NO_AGENT
    # Running instances are no obstacle if they stop first, as those of a gang always do.
    if job.policy.max_per_agent is None or job.policy.is_gang or snapshot.stopped:
        return None
    is_below = (snapshot.running_on(agent_id) < most for agent_id in eligible_agents(cluster, job))
    if any(is_below):
        return None
    return Obstacle.MAX_PER_AGENT


def count_possible(state: JobScheduler, job: JobInfo, without: Container[AgentId]) -> int:
    """Return how many instances the ready agents, except for some, could run if they were idle."""
    possible = 0
    for per_agent, agent_ids in _eligible_agents(state, job):
        remaining = sum(1 for agent_id in agent_ids if agent_id not in without)
        possible += min(per_agent, job.policy.max_per_agent or per_agent) * remaining
    return possible


def eligible_agents(state: JobScheduler, job: JobInfo) -> Iterator[AgentId]:
    """Yield the ready agents that could run an instance if they were idle."""
    return (agent_id for _, agent_ids in _eligible_agents(state, job) for agent_id in agent_ids)


def _count_builds(state: JobScheduler, agent_id: AgentId, environment: EnvironmentKey) -> int:
    """Return the value of `Room.builds`."""

    def is_placed(name: JobName) -> bool:
        starting = state.starts.on_agents.get(name, ())
        return agent_id in starting or agent_id in state.registry.jobs.running_on(name)

    if agent_id in state.environments.find_holders(environment):
        return 0
    builds = state.environments.list_builds(agent_id, is_placed)
    return 0 if environment in builds else 1 + len(builds)


def _is_idle(state: LeaderContext, agent_id: AgentId) -> bool:
    account = state.ledger.accounts[agent_id]
    return account.free == account.total


def candidate_agents(
    state: JobScheduler, job: JobInfo, *, only: Preference | None = None
) -> Iterator[AgentId]:
    """Yield the ready agents that may have room now. `unschedulable_reason` has the last word.

    Agents with scarce resources that the job does not need come last.
    """
    needed = job.run.template.resources
    index = state.agent_index
    accounts = state.ledger.accounts
    agents = state.registry.agents
    excluding = _find_excluding_rules(state, job)

    def fits(agent_id: AgentId) -> bool:
        index.examined += 1
        free = accounts[agent_id].free
        if not free.scalar_milli("cpus"):  # Every job needs some.
            index.mark_full(agent_id)
        elif is_enough(job, free) and agent_id in agents:
            if job.policy.is_exclusive and not free.covers(size_on(state, job, agent_id)):
                return False
            is_excluded = bool(excluding) and index.rules_of(agent_id) in excluding
            return not is_excluded and agents[agent_id].satisfies(job)
        return False

    def is_preferred_and_fits(agent_id: AgentId) -> bool:
        if only is Preference.IDLE:
            return _is_idle(state, agent_id) and fits(agent_id)
        loads = usable_loads(state, agent_id)
        return find_open_slot(share_in(needed), loads) != NO_SLOT and fits(agent_id)

    accepts = fits if only is None else is_preferred_and_fits
    selected = index.select(job.policy.constraints)
    if selected is not None:
        ranked = sorted(selected, key=lambda agent: count_unneeded(needed, selected[agent].total))
        return filter(accepts, ranked)
    key = (needed, job.run.ports, job.policy.constraints, excluding, only, job.policy.is_exclusive)
    return index.search(key, accepts, scarce_names(needed))


def _find_excluding_rules(state: JobScheduler, job: JobInfo) -> frozenset[AgentRules]:
    """Return the rules that keep a job off ready agents. Jobs with equal results share caches."""
    index = state.agent_index
    index.examined += len(index.rules)
    return frozenset(
        rules
        for rules in index.rules
        if not _is_admitted(job, rules.restriction)
        or _is_too_late(job, _time_until(state, rules.closing_ms))
        or (
            rules.served_users is not None
            and not serves_job(state.registry, rules.served_users, job)
        )
    )


def serves_job(registry: RegistryState, served_users: tuple[str, ...] | None, job: JobInfo) -> bool:
    """Apply `is_served` to the owner of a job. An imagined job may stand for anybody's."""
    record = registry.jobs.records.get(job.name)
    return record is None or is_served(registry, served_users, record.owner)


def _time_until(state: LeaderContext, clock_ms: int | None) -> int | None:
    return None if clock_ms is None else clock_ms - state.clock_ms(state.clock.now_ms)


def find_slack_ms(job: JobInfo, time_left_ms: int | None) -> int | None:
    """Return for how much longer a job can start on an agent that closes, or None for ever.

    The result is negative if it is too late. Services are exempt, because a drain moves them. So
    are imagined jobs, which may stand for services.
    """
    if time_left_ms is None or job.policy.is_service or is_imagined(job):
        return None
    stay_ms = longest_stay_ms(job)
    return -1 if stay_ms is None else time_left_ms - stay_ms


def _is_too_late(job: JobInfo, time_left_ms: int | None) -> bool:
    slack_ms = find_slack_ms(job, time_left_ms)
    return slack_ms is not None and slack_ms < 0


def _is_admitted(job: JobInfo, restriction: Restriction | None) -> bool:
    if restriction is None:
        return True
    if is_imagined(job):  # It is a lower bound of several jobs, of which some may need GPUs.
        return restriction.admits_role(job.policy.role)
    return restriction.admits(job.policy.role, job.run.template.resources)


def _eligible_agents(state: JobScheduler, job: JobInfo) -> list[tuple[int, list[AgentId]]]:
    """Return groups of agents, each with the number of instances that one of them could run."""
    update_agent_index(state)
    index = state.agent_index
    excluding = _find_excluding_rules(state, job)
    selected = index.select(job.policy.constraints)
    if selected is not None:
        index.scanned += len(selected)
        return [
            (count_fitting(job, capacity.total, UNLIMITED), [agent_id])
            for agent_id, capacity in selected.items()
            if capacity.rules not in excluding
            and _validate_capacity(job, capacity) is None
            and job.accepts(index.groups[capacity][agent_id])
        ]
    volumes = tuple(host_volumes_of(job.run.template))
    # The key must have everything that the loop below reads from the job.
    key = (
        job.run.template.resources,
        job.run.ports,
        job.policy.constraints,
        needs_bridge(job),
        job.policy.has_nodes,
        volumes,
        excluding,
    )
    found = index.eligible.get(key)
    unseen: dict[Capacity, dict[AgentId, tuple[Attribute, ...]]] = {}
    if found is None:
        if len(index.eligible) >= _ELIGIBLE_CACHED_MAX:
            index.clear_eligible()
        found = EligibleAgents(len(index.added))
        index.eligible[key] = found
        unseen = index.groups
    for agent_id, capacity in index.added[found.seen :]:
        unseen.setdefault(capacity, {})[agent_id] = index.groups[capacity][agent_id]
    found.seen = len(index.added)
    index.scanned += len(unseen)
    for capacity, agents in unseen.items():
        if capacity.rules not in excluding and _validate_capacity(job, capacity) is None:
            per_agent = count_fitting(job, capacity.total, UNLIMITED)
            index.scanned += len(agents)
            _, agent_ids = found.groups.setdefault(capacity, (per_agent, []))
            agent_ids += index.filter_matching(agents, job.policy.constraints)
    return list(found.groups.values())


def unschedulable_reason(job: JobInfo, room: Room) -> UnschedulableReason | Unavailability | None:
    """Return the reason why the agent cannot run another instance, or None if it can."""
    agent = room.agent
    # Permanent reasons come first, so that a passing one never suggests that waiting helps.
    if not agent.satisfies(job):
        return UnschedulableReason.CONSTRAINT
    if agent.restriction and not _is_admitted(job, agent.restriction):
        return UnschedulableReason.RESTRICTED
    if not room.serves_owner:
        return UnschedulableReason.NOT_SERVED
    capacity = Capacity(room.total, room.can_bridge, room.volume_roots, NO_RULES, room.can_be_node)
    if reason := _validate_capacity(job, capacity):
        return reason
    if room.is_too_large:
        return UnschedulableReason.TOO_LARGE
    if unavailability := find_unavailability(agent, room.status):
        return unavailability
    if room.time_left_ms is not None and _is_too_late(job, room.time_left_ms):
        return UnschedulableReason.CLOSING
    if room.volume_slots <= 0:
        return UnschedulableReason.NO_DATA
    if job.policy.max_per_agent is not None and room.running >= job.policy.max_per_agent:
        return UnschedulableReason.MAX_PER_AGENT
    if room.is_failing:
        return UnschedulableReason.FAILING
    if job.policy.is_exclusive and not room.free.covers(room.size_for(job)):
        is_reserved = (room.free + room.withheld).covers(room.size_for(job))
        return UnschedulableReason.RESERVED if is_reserved else UnschedulableReason.BUSY
    if is_enough(job, room.free, room.open_loads):
        return None
    has_reserved = room.withheld is not NOTHING or room.open_loads is not room.loads
    if has_reserved and is_enough(job, room.free + room.withheld, room.loads):
        return UnschedulableReason.RESERVED
    return UnschedulableReason.BUSY


def count_placeable(job: JobInfo, room: Room, limit: int) -> int:
    """Return how many instances the agent can run now, up to `limit`."""
    if unschedulable_reason(job, room) is not None:
        return 0
    if job.policy.max_per_agent is not None:
        limit = min(limit, job.policy.max_per_agent - room.running)
    return count_fitting(job, room.free, min(limit, room.volume_slots), room.open_loads)


def _validate_capacity(job: JobInfo, capacity: Capacity) -> UnschedulableReason | None:
    if not capacity.can_bridge and needs_bridge(job):
        return UnschedulableReason.NO_BRIDGE
    if not capacity.can_be_node and job.policy.has_nodes:
        return UnschedulableReason.NO_NODE
    for volume in host_volumes_of(job.run.template):
        roots = (f"{root.rstrip('/')}/" for root in capacity.volume_roots)
        if not f"{volume.host_path}/".startswith(tuple(roots)):
            return UnschedulableReason.NO_VOLUME
    if not is_enough(job, capacity.total):
        return UnschedulableReason.TOO_SMALL
    return None


def needs_bridge(job: JobInfo) -> bool:
    """Return whether the job needs the agent's bridge. Images use podman's own bridge."""
    container = job.run.template.container
    return container is not None and container.network is Network.BRIDGE


def is_enough(job: JobInfo, resources: Resources, loads: SlotLoads = NO_LOADS) -> bool:
    """Return whether the resources and the shared GPUs suffice for one instance."""
    if loads:
        share = share_in(job.run.template.resources)
        if share and find_open_slot(share, loads) != NO_SLOT:
            resources += gpus_of(share)
    has_ports = not job.run.ports or number_of_ports(resources) >= job.port_count
    return has_ports and resources.covers(job.run.template.resources)


def count_fitting(
    job: JobInfo, resources: Resources, limit: int, loads: SlotLoads = NO_LOADS
) -> int:
    """Return how many instances fit into the resources and the shared GPUs, up to `limit`."""
    if job.run.ports:
        limit = min(limit, number_of_ports(resources) // job.run.ports)
    return count_tasks(job.run.template.resources, resources, loads, limit)
