"""Finds the machines that waiting instances need, by placing the instances on trial.

The hypothesis is that all requested machines have arrived. Every rule comes from `feasibility.py`.
"""

import math
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator
from heapq import heappop, heappush
from itertools import islice
from typing import Final, NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from trimast.master.leader.context import LeaderContext
from trimast.master.leader.liveness.states import Condition
from trimast.master.leader.pools.state import Demand, Pools
from trimast.master.leader.scheduler.feasibility import (
    Snapshot,
    assess_limits,
    candidate_agents,
    count_placeable,
    serves_job,
)
from trimast.master.leader.scheduler.ready_agents import update_agent_index
from trimast.master.leader.scheduler.room import Room
from trimast.master.registry.cluster.pools import has_own_tasks
from trimast.master.registry.jobs.images import awaits_digest
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.version_targets import split_by_version
from trimast.master.registry.pool_records import PoolMachine, PoolRecord, Stage
from trimast.master.registry.records import AgentRecord, AgentState
from trimast.model.agent import AgentInfo, AgentTraits
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.info import JobInfo
from trimast.model.resources import NOTHING, Resources

INSTANCES_MAX: Final = 10_000
"""The most instances of a job array that count at a time."""
AGENTS_MAX: Final = 1_000
"""A job that has room on this many agents needs no machine yet."""
_NEW: Final = AgentId("")


class _Trial(Struct):
    """The placements of one round so far.

    Attributes:
        coming: The machines that take no tasks yet, with what would be left of them.
        taken: The resources and the number of the instances that each agent would get, by job.
        planned: What they would use of each role's quota.
        spare: How many more machines each pool may have.
        can_help: Whether the latest job was placed, or only waits for the delay of a pool.
    """

    demand: Demand
    coming: list[Room] = field(default_factory=list)
    taken: dict[AgentId, list[tuple[Resources, int]]] = field(default_factory=dict)
    planned: dict[str, Resources] = field(default_factory=dict)
    spare: Counter[str] = field(default_factory=Counter)
    can_help: bool = False


class PoolFit(NamedTuple):
    """A pool that can run a job, and the number of instances that fit on one machine."""

    pool: PoolRecord
    per_machine: int


def find_pools(state: Pools, job: JobInfo) -> list[PoolFit]:
    """Return the pools that can run a job, smallest first, with its instances per machine."""
    found = []
    for pool in state.registry.pools.values():
        room = _imagine(state, _NEW, pool.info.name, pool.info.shape_of(_NEW))
        if abilities := state.abilities.get(pool.info.name):
            room.serves_owner = serves_job(state.registry, abilities.rules.served_users, job)
        volume_milli = 1000 * sum(claim.size_mib for claim in job.run.claims)
        if volume_milli and (disk_milli := room.total.scalar_milli("disk")):
            room.volume_slots = disk_milli // volume_milli
        if pool.info.max and (per_machine := count_placeable(job, room, job.count)):
            found.append(PoolFit(pool, per_machine))
    return sorted(found, key=lambda candidate: _size_of(candidate.pool))


def _size_of(pool: PoolRecord) -> tuple[list[int], str]:
    return [pool.info.resources.scalar_milli(n) for n in ("gpus", "cpus", "mem")], pool.info.name


def _imagine(state: Pools, machine_id: AgentId, pool: str, shape: AgentTraits) -> Room:
    info = AgentInfo("", 0, shape.resources, shape.attributes)
    agent = AgentRecord(machine_id, info, AgentState.ACTIVE, 0, 0)
    if registered := state.registry.agents.get(machine_id):
        agent = replace(agent, restriction=registered.restriction)
    room = Room(agent, shape.resources, shape.resources)
    if abilities := state.abilities.get(pool):
        room.can_bridge = abilities.can_bridge
        room.can_be_node = abilities.can_be_node
        room.volume_roots = abilities.volume_roots
    return room


def measure_demand(state: Pools, demand: Demand) -> Iterator[int]:
    """Fill in `demand`, and yield the cost of each step. The state may change between steps."""
    registry = state.registry
    scheduler = state.jobs
    trial = _Trial(demand)
    trial.spare.update({name: pool.info.max for name, pool in registry.pools.items()})
    for machine in list(registry.pool_machines.values()):
        if machine.stage is not Stage.RELEASED:
            trial.spare[machine.pool] -= 1
        if _is_coming(state, machine):
            trial.coming.append(_imagine(state, machine.id, machine.pool, machine.shape))
        yield 1
    yield from _place_classes(state, trial)
    for name in sorted(scheduler.rollouts.without_room):
        if name not in demand.since_ms:
            yield from _place_job(state, trial, name, is_update=True)


def _place_classes(state: Pools, trial: _Trial) -> Iterator[int]:
    """Place the waiting jobs, oldest first. Skip the rest of a class that no pool can help."""
    classes = list(state.jobs.queue.classes)
    heap: list[tuple[tuple[int, JobName], int]] = []
    for at, job_class in enumerate(classes):
        if job_class.members:
            heappush(heap, (job_class.members[0], at))
        yield 1
    while heap:
        member, at = heappop(heap)
        _, name = member
        trial.can_help = False
        yield from _place_job(state, trial, name, is_update=False)
        members = classes[at].members
        following = bisect_right(members, member)
        has_left = following == 0 or members[following - 1] != member
        if following < len(members) and (trial.can_help or has_left):
            heappush(heap, (members[following], at))


def _is_coming(state: LeaderContext, machine: PoolMachine) -> bool:
    """Return whether a machine is about to take tasks, or would if its pool kept it."""
    if machine.stage.is_pending:
        return True
    status = state.agents.status(machine.id)
    if not status.is_connected or Condition.STALLED in status.conditions:
        return False
    if has_own_tasks(state.registry, machine.id):
        return False
    is_registering = machine.stage is Stage.ACTIVE and not status.takes_orders
    return is_registering or machine.stage is Stage.DRAINING


def _place_job(state: Pools, trial: _Trial, name: JobName, *, is_update: bool) -> Iterator[int]:
    yield 5 + len(state.registry.pools)
    record = state.registry.jobs.records.get(name)
    if record is None or record.held:
        return
    if record.info.policy.is_on_every_agent:
        return  # A new machine would only add another instance.
    if state.registry.drills.is_canary(name):
        trial.can_help = True  # The next job of its class may need a machine.
        return
    versions = [record] if is_update else split_by_version(state.registry.jobs, record)
    for version in versions:
        if name in state.registry.jobs.records:  # It may be removed between steps.
            yield from _place_version(state, trial, version, is_update=is_update)


def _place_version(
    state: Pools, trial: _Trial, record: JobRecord, *, is_update: bool
) -> Iterator[int]:
    name = record.info.name
    now_ms = state.now_ms
    demand = trial.demand
    if not (pools := find_pools(state, record.info)):
        return
    job = record.info
    clock_ms = state.clock_ms(now_ms)
    if is_update:
        waiting = 1
    else:
        waiting = len(state.jobs.startable(record, INSTANCES_MAX, clock_ms, may_add_cpus=True))
        if waiting and awaits_digest(record):  # The others follow as soon as the first one runs.
            waiting = min(max(waiting, record.unstarted), INSTANCES_MAX)
    if not waiting:
        return
    snapshot = Snapshot(state.jobs, job)
    if snapshot.pins is not None:
        # A new machine cannot help an instance whose data is on another.
        waiting = min(waiting, len(snapshot.consider(snapshot.pins.new).new))
        if not waiting:
            return
    snapshot.stopped = 1 if is_update else 0
    snapshot.planned = trial.planned
    startable = assess_limits(snapshot, waiting).instances
    snapshot.may_grow = True
    wanted = assess_limits(snapshot, waiting).instances
    if not wanted:
        return
    if job.policy.is_gang:  # If guarantees leave it too little, one more machine may be enough.
        startable = max(startable, wanted - 1)
    since_ms = state.demand.since_ms.get(name, now_ms)
    demand.since_ms[name] = since_ms
    update_agent_index(state.jobs)
    scanned = state.jobs.agent_index.scanned
    agent_ids = list(islice(candidate_agents(state.jobs, job), AGENTS_MAX))
    yield waiting // 50 + len(agent_ids) + (state.jobs.agent_index.scanned - scanned)
    if len(agent_ids) == AGENTS_MAX:
        return

    # Fill the present agents first, then the machines that are coming, and only then new ones.
    placed: list[tuple[Room, int]] = []
    left = wanted
    for agent_id in agent_ids:
        if startable and agent_id in state.registry.agents:
            room = snapshot.add(agent_id)
            for resources, instances in trial.taken.get(agent_id, ()):
                room.place(resources, instances)
            if count := count_placeable(job, room, startable):
                placed.append((room, count))
                startable -= count
                left -= count
            yield 2
    for room in trial.coming:
        if not left:
            break
        if count := count_placeable(job, room, left):
            placed.append((room, count))
            left -= count
        yield 1
    new: list[tuple[str, Room]] = []
    for pool, per_machine in pools:
        info = pool.info
        if now_ms - since_ms < info.delay_ms or clock_ms < pool.retry_at_ms:
            trial.can_help |= trial.spare[info.name] > 0
            continue
        for _ in range(min(trial.spare[info.name], math.ceil(left / per_machine))):
            room = _imagine(state, _NEW, info.name, info.shape_of(_NEW))
            new.append((info.name, room))
            placed.append((room, min(per_machine, left)))
            left -= min(per_machine, left)
            yield 1
    if job.policy.is_gang and left:
        return  # Machines for a part of a gang would only idle.

    # Record the placements, so that later jobs of this round do not count on the same room.
    needed = job.run.template.resources.amounts
    trial.planned[job.policy.role] = trial.planned.get(job.policy.role, NOTHING) + needed.times(
        wanted - left
    )
    for room, count in placed:
        size = room.size_for(job).amounts
        room.place(size, count)
        if room.agent_id in snapshot.rooms:
            trial.taken.setdefault(room.agent_id, []).append((size, count))
        elif room.agent_id:
            demand.awaited.setdefault(name, []).append(room.agent_id)
        demand.wanted.add(room.agent_id)
        yield 1
    for pool_name, room in new:
        trial.spare[pool_name] -= 1
        trial.coming.append(room)
        demand.new[pool_name] += 1
        demand.first_job.setdefault(pool_name, name)
    if placed:
        trial.can_help = True
        trial.coming = [room for room in trial.coming if room.free.scalar_milli("cpus")]
