"""The resources of one agent that a job may take, now or under a hypothesis."""

from collections.abc import Iterable
from typing import Final

from msgspec import Struct, field

from trimast.master.leader.liveness.states import AgentStatus, Connection
from trimast.master.leader.scheduler.whole_agents import fill_up
from trimast.master.registry.records import AgentRecord
from trimast.model.gpu_shares import (
    GPU_MILLI,
    NO_LOADS,
    NO_SLOT,
    SlotLoads,
    choose_slot,
    give_back,
    gpus_of,
    has_room_in,
    share_in,
    spare_in,
    take,
    without_share,
)
from trimast.model.ids import AgentId
from trimast.model.jobs.info import JobInfo
from trimast.model.resources import NOTHING, Resources

_READY: Final = AgentStatus(Connection.READY)
UNLIMITED: Final = 1 << 30


class Room(Struct):
    """An agent from the point of view of one job.

    Attributes:
        free: The resources that the job may take. Its GPUs are whole and unused.
        loads: The loads of the shared GPUs, with the shares that are reserved for other jobs.
        running: The number of instances of the job that run or are starting there.
        is_failing: Whether every instance of the job fails there.
        can_bridge: Whether tasks without an image can have their own address. True if unknown.
        can_be_node: See `Hello`. True if unknown.
        volume_roots: The directories that images may mount. All of them, if unknown.
        withheld: The free resources that are reserved for other jobs.
        owed: The reserved resources that are still in use.
        owed_shares: The reserved shares of a GPU that have no room yet, in thousandths.
        gpu_slots: The slots that were picked for the job's shares.
        ports: The ports that were picked for the job and are no longer free.
        volume_slots: How many instances their volumes allow there.
        builds: 0 if the agent probably has the job's environment or is building it. Otherwise
            the number of builds that it would then have, including this one.
        is_releasable: Whether it is an idle machine of a pool.
        time_left_ms: The time until batch jobs must have left, or None.
        serves_owner: Whether it takes the work of the job's owner. True if unknown.
        whole: What an instance of an exclusive job takes there, or None for all of `total`.
        is_too_large: Whether the limits of an exclusive job never allow that much.
    """

    agent: AgentRecord
    total: Resources
    free: Resources
    running: int = 0
    is_failing: bool = False
    status: AgentStatus = _READY
    can_bridge: bool = True
    can_be_node: bool = True
    volume_roots: tuple[str, ...] = ("/",)
    withheld: Resources = NOTHING
    owed: Resources = NOTHING
    ports: list[int] = field(default_factory=list)
    volume_slots: int = UNLIMITED
    builds: int = 0
    is_releasable: bool = False
    time_left_ms: int | None = None
    loads: SlotLoads = field(default_factory=dict)
    owed_shares: tuple[int, ...] = ()
    gpu_slots: tuple[int, ...] = ()
    serves_owner: bool = True
    whole: Resources | None = None
    is_too_large: bool = False

    def size_for(self, job: JobInfo) -> Resources:
        """Return what one instance takes on this agent."""
        if not job.policy.is_exclusive:
            return job.run.template.resources
        return self.whole or fill_up(job, self.total)

    @property
    def agent_id(self) -> AgentId:
        return self.agent.agent_id

    @property
    def open_loads(self) -> SlotLoads:
        """The shared GPUs that the job may join.

        There are none while a reservation lacks GPUs, or new shares could keep each device in use.
        """
        if self.loads and (self.owed_shares or self.owed.scalar_milli("gpus")):
            return NO_LOADS
        return self.loads

    @property
    def unused(self) -> Resources:
        """The free resources with the rest of the shared GPUs, by which agents are compared."""
        if not self.loads:
            return self.free
        return self.free + spare_in(self.loads)

    def withhold(self, reserved: Iterable[Resources]) -> None:
        """Keep resources for other jobs. An item has whole GPUs, or the share of one instance."""
        for resources in reserved:
            self.owed += without_share(resources)
            if share := share_in(resources):
                self.owed_shares += (share,)
        free = self.free
        self.free = NOTHING
        self.add_free(free)

    def vacate(self) -> None:
        """Assume that the agent is idle, and that nothing is reserved there."""
        self.free = self.total
        self.loads = NO_LOADS
        self.owed = NOTHING
        self.owed_shares = ()

    def occupy(self, needed: Resources, slot: int = NO_SLOT) -> None:
        """Take what one task needs, or as much of it as there is."""
        self.free, self.loads = take(needed, slot, self.free, self.loads)

    def place(self, needed: Resources, count: int) -> None:
        """Take the resources of `count` new instances, and pick the slots of their shares."""
        share = share_in(needed)
        if not share:
            self.occupy(needed.times(count))
            return
        for _ in range(count):
            slot = choose_slot(share, self.loads)
            self.occupy(needed, slot)
            self.gpu_slots += (slot,)

    def add_free(self, resources: Resources, slot: int = NO_SLOT) -> None:
        """Add the resources of a task or an offer. Reservations of other jobs are served first."""
        if slot != NO_SLOT:
            resources, self.loads = give_back(resources, slot, self.loads)
        if self.owed is not NOTHING:
            paid = resources.common(self.owed)
            self.owed -= paid
            self.withheld += paid
            resources -= paid
        self.free += resources
        if self.owed_shares:
            self._withhold_shares()

    def _withhold_shares(self) -> None:
        """Place the reserved shares that have room now."""
        unplaced: list[int] = []
        for share in self.owed_shares:
            slot = choose_slot(share, self.loads)
            if has_room_in(slot, share, self.free, self.loads):
                self.withheld += gpus_of(share if slot in self.loads else GPU_MILLI)
                self.occupy(gpus_of(share), slot)
            else:
                unplaced.append(share)
        self.owed_shares = tuple(unplaced)
