"""An agent: its real core with a simulated disk, which is all that survives a crash."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from tests.simulation.cluster.processes import Launch, Processes
from tests.simulation.cluster.world import Gate, Pipe, World
from trimast.agent.core import effects as fx
from trimast.agent.core import events as ev
from trimast.agent.core.connection import describe_agent
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.records import AgentRegistered, Record
from trimast.agent.core.recovery import recover
from trimast.agent.core.state import AgentRules
from trimast.agent.server.link_codec import message_to_protos, order_from_proto
from trimast.model.agent import NO_INCARNATION, AgentInfo, Incarnation
from trimast.model.agent_link import AgentMessage, CheckpointCopied, Hello, LinkId, ResultsCopied
from trimast.model.attributes import Attribute
from trimast.model.checks import CheckResult
from trimast.model.ids import JOBS, TaskKey
from trimast.model.jobs.checkpoints import CopyOutcome, TakenCheckpoint
from trimast.model.jobs.info import InstanceId, task_id_of
from trimast.model.resources import Resources
from trimast.protos.trimast.v1 import agent_link_pb2

RULES = AgentRules(
    resend_first_ms=1_000,
    resend_max_ms=4_000,
    link_timeout_ms=1_000,
)
DISK_MS = (30, 30, 30, 600)
"""At most for a write: now and then a disk has something else to do."""
UPLOAD_MS = (20, 20, 300, 3_000)
"""At most for an upload of results."""


@dataclass(slots=True)
class Stamps:
    world: World

    def report_uuid(self) -> bytes:
        return self.world.random.randbytes(16)

    def token(self) -> str:
        return self.world.random.randbytes(16).hex()

    def wall_ms(self) -> int:
        return self.world.now_ms


@dataclass(eq=False, slots=True)
class AgentActor:
    """A simulated agent.

    Attributes:
        dial: opens a link to a leader of at least this epoch; calls back with its connection, or
            with None.
        killed: tasks that it was told to kill, before any of its crashes.
        is_up: it has not crashed.
        crashes: how often it has crashed.
        boot_id: of its machine.
        store_fails_until_ms: before this time, some uploads fail or take very long.
        uploaded: tasks whose results have reached the store.
        disk, launcher, event_loop: closed while that part of the agent hangs.
        write_delay_ms: what a slow disk adds to each write.
    """

    world: World
    name: str
    total: Resources
    dial: Callable[[AgentActor, int], None]
    attributes: tuple[Attribute, ...] = ()
    rules: AgentRules = RULES
    processes: Processes = field(init=False)
    killed: set[Launch] = field(default_factory=set)
    up: Pipe | None = None
    is_up: bool = False
    crashes: int = 0
    boot_id: str = "boot"
    incarnation: Incarnation = NO_INCARNATION
    store_fails_until_ms: int = 0
    disk: Gate = field(default_factory=Gate)
    launcher: Gate = field(default_factory=Gate)
    event_loop: Gate = field(default_factory=Gate)
    write_delay_ms: int = 0
    uploaded: set[Launch] = field(default_factory=set)
    _uploading: set[Launch] = field(default_factory=set)
    _links: int = 0
    _disk: list[Record] = field(default_factory=list)
    _being_written: list[fx.WriteRecords] = field(default_factory=list)
    _disk_free_ms: int = 0
    _alarm_ms: int | None = None
    _agent: Agent = field(init=False)

    def __post_init__(self) -> None:
        self.processes = Processes(self.world, self._on_launcher_report)
        self.begin()

    def begin(self) -> None:
        """Start, with what the disk has kept."""
        info = AgentInfo(
            self.name, 5051, self.total, boot_id=self.boot_id, attributes=self.attributes
        )
        state, effects = recover(list(self._disk), self.rules, info, self.incarnation)
        self._agent = Agent(state, Stamps(self.world))
        self.is_up = True
        self.processes.agent_connects()
        self._alarm_ms = None
        known = {task.process for task in state.tasks.values()}
        strays = set(self.processes.running) - known
        assert not strays, f"{strays} run, and nothing was written down of them (A)"
        for effect in effects:
            self._perform(effect)
        self._set_alarm()

    def crash(self) -> None:
        """kill -9: part of what is being written may be on the disk."""
        assert self.is_up
        self.is_up = False
        self.crashes += 1
        self.up = None
        self.processes.agent_died()
        self._uploading.clear()
        for gate in (self.disk, self.launcher, self.event_loop):
            gate.waiting.clear()
        survive = self.world.random.randint(0, len(self._being_written))
        for order in self._being_written[:survive]:
            self._disk.extend(order.records)
        self._being_written.clear()

    def lose_disk(self) -> None:
        assert not self.is_up
        self._disk.clear()

    def lose_all_but_its_name(self) -> None:
        """Replace its records by an old copy that only has its id."""
        assert not self.is_up
        self._disk = [record for record in self._disk if isinstance(record, AgentRegistered)]

    @property
    def is_writing(self) -> bool:
        return bool(self._being_written)

    @property
    def epoch_seen(self) -> int:
        return self._agent.state.epoch_seen

    @property
    def link_id(self) -> LinkId | None:
        link = self._agent.state.link
        return None if link is None else link.link_id

    @property
    def has_reports(self) -> bool:
        return bool(self._agent.state.by_uuid)

    @property
    def has_work(self) -> bool:
        """Whether the agent must still connect, run a process or deliver a report."""
        return self.up is None or bool(self.processes.running) or self.has_reports

    def describe(self) -> Hello:
        return describe_agent(self._agent.state)

    def linked(self, up: Pipe) -> LinkId:
        """Called when the link is open; returns its number for `hears` and `unlinked`."""
        self._links += 1
        self.up = up
        number = LinkId(self._links)
        self._feed(ev.LinkOpened(number))
        return number

    def hears(self, number: LinkId, data: bytes) -> None:
        message = agent_link_pb2.MasterMessage.FromString(data)
        self._feed(ev.OrderReceived(number, message.epoch, order_from_proto(message)))

    def unlinked(self, number: LinkId) -> None:
        if number == self._links:
            self.up = None
        self._feed(ev.LinkClosed(number, "cut"))

    def observe(self, event: ev.StallChanged | ev.DiskSpaceChanged) -> None:
        """Pass on what the monitors of a real agent would have found."""
        self._feed(event)

    def _on_launcher_report(self, event: ev.AgentEvent) -> None:
        self.launcher.admit(lambda: self._feed(event))

    def _feed(self, event: ev.AgentEvent) -> None:
        self.event_loop.admit(lambda: self._handle(event))

    def _handle(self, event: ev.AgentEvent) -> None:
        if not self.is_up:
            return
        for effect in self._agent.handle(event, self.world.now_ms):
            self._perform(effect)
        self._set_alarm()

    def _perform(self, effect: fx.AgentEffect) -> None:
        match effect:
            case fx.WriteRecords():
                self._write(effect)
            case fx.StartProcess():
                self.launcher.admit(lambda: self.processes.start(effect))
            case fx.CutRange():
                self._later_in_this_life(
                    self.world.random.choice(DISK_MS), partial(self._cut, effect)
                )
            case fx.FindProcess():
                self.launcher.admit(lambda: self.processes.find(effect))
            case fx.TerminateProcess() | fx.KillProcess():
                launch = (effect.key, effect.fence)
                self.killed.add(launch)
                end = partial(self.processes.end, launch, signal=15)
                self.launcher.admit(lambda: self.world.after(5, end))
            case fx.RunProbe():
                self._probe(effect)
            case fx.UploadResults():
                self._upload((effect.key, effect.fence))
            case fx.LimitUpload():
                self._end_upload((effect.key, effect.fence), effect.left_ms, "it was stopped")
            case fx.TakeCheckpoint():
                taken = ev.CheckpointTaken(effect.key, effect.fence, TakenCheckpoint(bytes(32), 1))
                delay_ms = self.world.random.choice(DISK_MS)
                self._later_in_this_life(delay_ms, partial(self._feed, taken))
            case fx.FetchCheckpoint():
                copied_id = effect.order.source.id
                self._perform(CheckpointCopied(effect.link_id, copied_id, CopyOutcome.COPIED))
            case fx.FetchResults(link_id, order):
                numbers = tuple(result.number for result in order.results)
                self._perform(ResultsCopied(link_id, order.number, copied=numbers))
            case fx.OpenLink():
                self.dial(self, effect.epoch_min)
            case fx.CloseLink():
                self._feed_later(ev.LinkClosed(effect.link_id, effect.reason))
            case _ if isinstance(effect, AgentMessage):
                for message in message_to_protos(effect):
                    self._send(message)
            case _:
                pass  # Notes, and sandboxes that are not here.

    def _cut(self, order: fx.CutRange) -> None:
        settlement = self.processes.runners[order.key, order.fence].cut()
        assert settlement.result is not None
        uploads = []
        for plan in order.plans[: len(settlement.result.runs)]:
            is_failing = self.world.now_ms < self.store_fails_until_ms
            error = "the store is full" if is_failing and self.world.random.random() < 0.3 else ""
            uploads.append(ev.UploadEnded(order.key, order.fence, error))
            if not error:
                job = InstanceId.parse(order.key.task_id).job
                task_id = task_id_of(job, *map(int, plan.prefix.split("/")[-2:]))
                self.uploaded.add((TaskKey(JOBS, task_id), order.fence))
        event = ev.RangeCut(order.key, order.fence, settlement, tuple(uploads))
        delay_ms = self.world.random.randint(
            0, self.world.random.choice(UPLOAD_MS) if uploads else 0
        )
        self._later_in_this_life(delay_ms, partial(self._feed, event))

    def _probe(self, order: fx.RunProbe) -> None:
        """Pass every check, except for the command `false`."""
        command = order.probe.command
        completed = ev.ProbeCompleted(
            key=order.key,
            fence=order.fence,
            purpose=order.purpose,
            number=order.number,
            result=CheckResult(order.probe.kind),
            is_healthy=command is None or command.value != "false",
        )
        self._feed_later(completed)

    def _upload(self, launch: Launch) -> None:
        assert launch not in self._uploading, f"{launch} is uploaded twice at once"
        self._uploading.add(launch)
        random = self.world.random
        most_ms, error = random.choice(UPLOAD_MS), ""
        if self.world.now_ms < self.store_fails_until_ms and random.random() < 0.3:
            most_ms, error = random.choice(((30_000, ""), (most_ms, "the store is full")))
        self._end_upload(launch, random.randint(0, most_ms), error)

    def _end_upload(self, launch: Launch, delay_ms: int, error: str) -> None:
        def end() -> None:
            if launch in self._uploading:
                self._uploading.remove(launch)
                if not error:
                    self.uploaded.add(launch)
                self._feed(ev.UploadEnded(*launch, error))

        self._later_in_this_life(delay_ms, end)

    def _write(self, order: fx.WriteRecords) -> None:
        slow_ms = self.world.random.choice(DISK_MS)
        due_ms = self.world.now_ms + self.world.random.randint(0, slow_ms) + self.write_delay_ms
        self._disk_free_ms = max(self._disk_free_ms, due_ms)
        self._being_written.append(order)

        def written() -> None:
            assert self._being_written.pop(0) is order
            self._disk.extend(order.records)
            self._feed(ev.RecordsWritten(order.batch_id))

        self._later_in_this_life(
            self._disk_free_ms - self.world.now_ms, lambda: self.disk.admit(written)
        )

    def _feed_later(self, event: ev.AgentEvent) -> None:
        self._later_in_this_life(0, lambda: self._feed(event))

    def _later_in_this_life(self, delay_ms: int, action: Callable[[], None]) -> None:
        life = self.crashes
        self.world.after(delay_ms, lambda: action() if life == self.crashes else None)

    def _send(self, message: agent_link_pb2.AgentMessage) -> None:
        if self.up is not None:
            self.up.send(message.SerializeToString())

    def _set_alarm(self) -> None:
        deadline_ms = self._agent.next_deadline_ms()
        if deadline_ms is None or deadline_ms == self._alarm_ms:
            return
        self._alarm_ms = deadline_ms

        def ring() -> None:
            if self._alarm_ms == deadline_ms:
                self._alarm_ms = None
                self._feed(ev.DeadlinePassed())

        self._later_in_this_life(max(0, deadline_ms - self.world.now_ms), ring)
