"""A framework that wants some tasks to finish, and only relies on updates that it received."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from msgspec.structs import replace

from tests.simulation.cluster.world import Pipe, World
from trimast.mesos.codecs.offers import offer_from_proto
from trimast.mesos.codecs.statuses import status_from_proto
from trimast.mesos.codecs.tasks import task_info_to_proto
from trimast.model.command import CommandInfo
from trimast.model.framework import Offer
from trimast.model.ids import FrameworkId, OfferId, TaskId
from trimast.model.resources import Resources
from trimast.model.status_update import StatusUpdate
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler import scheduler_pb2

Call = scheduler_pb2.Call
Event = scheduler_pb2.Event
NEEDS = Resources.of({"cpus": 1_000, "mem": 64_000})
NEVER_RAN = {TaskState.DROPPED, TaskState.UNKNOWN}
ASK_AGAIN_MS = 700


@dataclass(slots=True)
class FrameworkActor:
    """A simulated framework.

    Attributes:
        ends: the terminal states of each task, each counted once by its uuid.
        open: launched tasks whose final state it does not know.
        states: the newest state of each task that it was told.
        has_whims: it kills a task now and then, and launches on offers that are gone.
        used: offers that it has answered, also those of earlier leaders.
    """

    world: World
    framework_id: FrameworkId
    wanted: int
    dial: Callable[[FrameworkActor], None]
    up: Pipe | None = None
    launched: int = 0
    open: set[TaskId] = field(default_factory=set)
    ends: dict[TaskId, list[TaskState]] = field(default_factory=dict)
    order: dict[TaskId, list[int]] = field(default_factory=dict)
    seen: set[bytes] = field(default_factory=set)
    states: dict[TaskId, TaskState] = field(default_factory=dict)
    has_whims: bool = True
    role: str | None = None
    failover_timeout_s: float = 600.0
    refuse_s: float = 0.1
    kills: int = 0
    used: deque[Offer] = field(default_factory=lambda: deque(maxlen=10))
    _stream: int = 0

    def linked(self, up: Pipe) -> None:
        self.up = up
        self._stream += 1
        call = Call(type=Call.SUBSCRIBE)
        call.framework_id.value = self.framework_id
        info = call.subscribe.framework_info
        info.id.value, info.name, info.user = self.framework_id, "actor", ""
        info.failover_timeout = self.failover_timeout_s
        info.checkpoint = True
        capability = mesos_pb2.FrameworkInfo.Capability
        info.capabilities.add(type=capability.PARTITION_AWARE)
        if self.role is not None:
            info.capabilities.add(type=capability.MULTI_ROLE)
            info.roles.append(self.role)
        self._send(call)

    def unlinked(self) -> None:
        self.up = None
        self.dial(self)

    def hears(self, data: bytes) -> None:
        event = Event.FromString(data)
        match event.type:
            case Event.SUBSCRIBED:
                self._ask(self._stream)
            case Event.OFFERS:
                for message in event.offers.offers:
                    offer = offer_from_proto(message)
                    self._respond(offer)
                    self.used.append(offer)
                if self.has_whims and self.world.random.random() < 0.2:
                    self._respond(self._ended_offer())
            case Event.UPDATE:
                self._update(status_from_proto(event.update.status, self.framework_id))
            case _:
                pass

    @property
    def is_content(self) -> bool:
        finished = sum(TaskState.FINISHED in ends for ends in self.ends.values())
        return finished >= self.wanted and not self.open

    def _respond(self, offer: Offer) -> None:
        call = Call(type=Call.ACCEPT)
        call.accept.offer_ids.add(value=offer.offer_id)
        call.accept.filters.refuse_seconds = self.refuse_s
        left = offer.resources
        operation = call.accept.operations.add(type=mesos_pb2.Offer.Operation.LAUNCH)
        while left.covers(NEEDS) and self._missing > 0:
            self.launched += 1
            task_id = TaskId(f"t{self.launched}")
            self.open.add(task_id)
            task = TaskInfo(task_id, "t", offer.agent_id, NEEDS, CommandInfo("work"))
            operation.launch.task_infos.append(task_info_to_proto(task))
            left -= NEEDS
        if not operation.launch.task_infos:
            del call.accept.operations[:]
        self._send(call)

    def _ended_offer(self) -> Offer:
        """One that it has used, or one that nobody has made."""
        offer = self.world.random.choice(list(self.used))
        if self.world.random.random() < 0.2:
            return replace(offer, offer_id=OfferId(f"{offer.offer_id}0"))
        return offer

    @property
    def _missing(self) -> int:
        finished = sum(TaskState.FINISHED in ends for ends in self.ends.values())
        return self.wanted - finished - len(self.open)

    def _update(self, update: StatusUpdate) -> None:
        if update.uuid:
            acknowledge = Call(type=Call.ACKNOWLEDGE)
            acknowledge.acknowledge.agent_id.value = update.agent_id
            acknowledge.acknowledge.task_id.value = update.task_id
            acknowledge.acknowledge.uuid = update.uuid
            if self.world.random.random() < 0.9:  # Now and then it forgets.
                self._send(acknowledge)
            if update.uuid in self.seen:
                return
            self.seen.add(update.uuid)
        self.states[update.task_id] = update.state
        if update.state.is_terminal and update.uuid:
            self.ends.setdefault(update.task_id, []).append(update.state)
            self.open.discard(update.task_id)
        elif update.state in NEVER_RAN | {TaskState.GONE} and update.task_id in self.open:
            self.open.discard(update.task_id)
        elif update.state is TaskState.RUNNING and self._has_a_whim():
            self.kill(update.task_id)

    def _has_a_whim(self) -> bool:
        return self.has_whims and self.world.random.random() < 0.08

    def kill(self, task_id: TaskId) -> None:
        self.kills += 1
        call = Call(type=Call.KILL)
        call.kill.task_id.value = task_id
        self._send(call)

    def tear_down(self) -> None:
        self._send(Call(type=Call.TEARDOWN))

    def _ask(self, stream: int) -> None:
        """Reconcile all launched tasks, repeatedly while the stream is open."""
        if stream != self._stream or self.up is None:
            return
        call = Call(type=Call.RECONCILE)
        for task_id in sorted(self.open):
            call.reconcile.tasks.add().task_id.value = task_id
        if self.open:
            self._send(call)
        self.world.after(ASK_AGAIN_MS, lambda: self._ask(stream))

    def _send(self, call: scheduler_pb2.Call) -> None:
        if self.up is not None:
            self.up.send(call.SerializeToString())
