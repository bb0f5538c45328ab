"""Chooses agents for the instances of a job."""

from collections.abc import Iterable, Sequence
from heapq import heapify, heappop, heappush
from typing import Final

from trimast.master.leader.allocator.scarcity import count_unneeded, measure_stranding, scarce_names
from trimast.master.leader.scheduler.feasibility import (
    Snapshot,
    count_placeable,
    unschedulable_reason,
)
from trimast.master.leader.scheduler.room import Room
from trimast.master.registry.jobs.attempts import EndReason
from trimast.master.registry.jobs.records import StopReason
from trimast.master.registry.state import RegistryState
from trimast.model.gpu_shares import GPU_MILLI, find_open_slot, share_in
from trimast.model.ids import AgentId
from trimast.model.jobs.choices import Strategy
from trimast.model.jobs.info import JobInfo, has_writable_volume
from trimast.model.ports import PortPicker, as_resources
from trimast.model.resources import Resources


class Placer:
    """Places instances and subtracts their resources from the rooms.

    The job is compared with each agent once, not once per instance.

    Args:
        rooms: The candidate agents. Nothing else may change them while the placer is in use.
    """

    def __init__(self, job: JobInfo, rooms: Iterable[Room], ports: PortPicker) -> None:
        self._job = job
        self._ports = ports
        self._fitting: list[tuple[Score, Room]] = []
        for room in rooms:
            if unschedulable_reason(job, room) is None:
                self._fitting.append((score(job, room), room))
        heapify(self._fitting)

    def place(self, count: int) -> dict[AgentId, int]:
        """Choose agents for up to `count` instances.

        Returns:
            The number of instances for each chosen agent.
        """
        placed: dict[AgentId, int] = {}
        is_packing = self._job.policy.strategy is Strategy.PACK
        while count > 0 and self._fitting:
            _, room = heappop(self._fitting)
            # The best agent to pack stays the best until it is full, unless that strands something.
            stays_best = not self._fitting or (is_packing and not scarce_names(room.total))
            taken = count_placeable(self._job, room, count) if stays_best else 1
            self._take(room, taken)
            placed[room.agent_id] = placed.get(room.agent_id, 0) + taken
            count -= taken
        return placed

    def place_on(self, agent_id: AgentId) -> bool:
        """Place one instance on this agent, and return False if it has no room."""
        for entry in self._fitting:
            _, room = entry
            if room.agent_id == agent_id:
                self._fitting.remove(entry)
                heapify(self._fitting)
                self._take(room, 1)
                return True
        return False

    def place_again(self, avoid: Sequence[AgentId], *, may_return: bool) -> AgentId | None:
        """Choose an agent for an instance that has left the agents in `avoid`, oldest first.

        Args:
            may_return: If no other agent has room, choose the one that it left longest ago.
        """
        avoided: list[tuple[Score, Room]] = []
        while self._fitting and self._fitting[0][1].agent_id in avoid:
            avoided.append(heappop(self._fitting))
        avoided.sort(key=lambda entry: avoid.index(entry[1].agent_id), reverse=True)
        best: Room | None = None
        if self._fitting:
            _, best = heappop(self._fitting)
        elif may_return and avoided:
            _, best = avoided.pop()
        for entry in avoided:
            heappush(self._fitting, entry)  # Other instances need not avoid these agents.
        if best is None:
            return None
        self._take(best, 1)
        return best.agent_id

    def _take(self, room: Room, count: int) -> None:
        room.place(room.size_for(self._job), count)
        if self._job.run.ports:
            picked = self._ports.pick(room.agent.info, room.free, count * self._job.run.ports)
            room.free -= as_resources(picked)
            room.ports += picked
        room.running += count
        room.is_releasable = False
        room.builds = 0
        room.volume_slots -= count
        if unschedulable_reason(self._job, room) is None:
            heappush(self._fitting, (score(self._job, room), room))


def place_with_volumes(
    snapshot: Snapshot, numbers: Sequence[int], limit: int, ports: PortPicker
) -> dict[AgentId, list[int]]:
    """Place up to `limit` of these instances. Those with data go first, as they have no choice."""
    job = snapshot.job
    pins = snapshot.consider(numbers)
    placed: dict[AgentId, list[int]] = {}
    for number, home in pins.pinned.items():
        room = snapshot.rooms.get(home)
        if limit > 0 and room is not None and Placer(job, [room], ports).place(1):
            placed.setdefault(home, []).append(number)
            limit -= 1
    if not pins.new:
        return placed
    snapshot.consider(pins.new)
    placer = Placer(job, snapshot.rooms.values(), ports)
    for number in list(pins.new)[:limit]:
        # An earlier version without a claim may have left data in a host path.
        agent_id = find_home(snapshot.cluster.registry, job, number)
        if agent_id is None or not placer.place_on(agent_id):
            instance = snapshot.cluster.registry.jobs.instance(job.name, number)
            agent_id = placer.place_again(instance.avoid if instance else (), may_return=True)
        if agent_id is not None:
            placed.setdefault(agent_id, []).append(number)
    return placed


def find_home(registry: RegistryState, job: JobInfo, number: int) -> AgentId | None:
    """Return the agent with the data of an instance that has a writable volume, or None.

    The instance returns there if there is room, unless a user has moved it.
    """
    if not has_writable_volume(job.run.template):
        return None
    instance = registry.jobs.instance(job.name, number)
    latest = registry.jobs.attempts.latest(job.name, number)
    if instance is not None and instance.is_running:
        if instance.stopping is StopReason.MOVED:
            return None
        return registry.task_of_instance(job.name, number).agent_id
    if latest is None or latest.agent_id not in registry.agents or latest.reason in _LEFT:
        return None
    return latest.agent_id


_LEFT: Final = (EndReason.MOVED, EndReason.NEVER_STARTED)
Score = tuple[int, tuple[int, ...], AgentId]
"""The agent id breaks ties, so that placement is deterministic."""

_WHOLE: Final = 1 << 20
_CORE_MILLI: Final = 1_000


def score(job: JobInfo, room: Room) -> Score:
    """Return the rank of an agent that has room for the next instance. The lowest is the best."""
    unneeded = 0
    stranded = 0
    if scarce_names(room.total):
        unneeded = count_unneeded(job.run.template.resources, room.total)
        stranded = measure_stranding(job.run.template.resources, room.total, room.unused)
    if job.policy.is_exclusive:  # The smallest agent costs the least.
        return unneeded, tuple(milli for _, milli in room.size_for(job).scalars), room.agent_id
    return unneeded, _rank_by_strategy(job, room, stranded), room.agent_id


def _rank_by_strategy(job: JobInfo, room: Room, stranded: int) -> tuple[int, ...]:
    free = scarcest_free(room.total, room.unused)
    gap = _measure_gap(job, room)
    # A build of its own is a small cost, but one behind others makes the job wait for them.
    must_build = room.builds > 0
    builds_ahead = max(0, room.builds - 1)
    match job.policy.strategy:
        case Strategy.PACK:
            return gap, stranded, builds_ahead, must_build, free
        case Strategy.SPREAD:
            return room.running, gap, stranded, builds_ahead, -free, must_build
        case Strategy.BALANCE:
            if _lacks_core(job, room):
                return gap, True, builds_ahead, -free, must_build
            # A trickle of instances must not keep every machine of a pool in use.
            return gap, False, room.is_releasable, stranded, builds_ahead, -free, must_build


def _measure_gap(job: JobInfo, room: Room) -> int:
    """Return what the job's share leaves of its GPU. The least is best, so whole GPUs stay free."""
    share = share_in(job.run.template.resources)
    if not share:
        return 0
    load = room.loads.get(find_open_slot(share, room.loads), 0)
    return GPU_MILLI - load - share


def _lacks_core(job: JobInfo, room: Room) -> bool:
    """Return whether no core is free if each instance of the job uses at least a whole one."""
    unreserved_milli = max(0, _CORE_MILLI - job.run.template.resources.scalar_milli("cpus"))
    return room.free.scalar_milli("cpus") - room.running * unreserved_milli < _CORE_MILLI


def missing_share(job: JobInfo, room: Room) -> int:
    """Return the largest resource shortfall for one instance, as a fraction of the total."""
    free = dict(room.unused.scalars)
    total = dict(room.total.scalars)
    shortfalls = (
        _WHOLE * (milli - free.get(name, 0)) // total.get(name, 1)
        for name, milli in room.size_for(job).scalars
    )
    return max(shortfalls, default=0)


def scarcest_free(total: Resources, free: Resources) -> int:
    """Return the free fraction of the scarcest resource, from 0 to `_WHOLE`."""
    left = dict(free.scalars)
    return min((left.get(name, 0) * _WHOLE // milli for name, milli in total.scalars), default=0)
