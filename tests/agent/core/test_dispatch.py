"""Random events in random order never break the agent's promises."""

from itertools import pairwise
from random import Random

import pytest
from msgspec.structs import replace

from tests.agent.one_agent import (
    AGENT,
    EPOCH,
    FINISHED,
    INFO,
    KEY,
    LINK,
    OTHER,
    CountedStamps,
    accepted,
    agent_with_running_task,
    new_agent,
    of_type,
    on_disk,
    records_in,
    report,
    run_order,
    said,
    uuid,
    welcome,
    welcomed_agent,
)
from trimast.agent.core import effects as fx
from trimast.agent.core import events as ev
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import ReconcileVolumes, StartProcess
from trimast.agent.core.events import (
    DiskSpaceChanged,
    LinkClosed,
    LinkOpened,
    ProcessExited,
    StallChanged,
    VolumesGone,
)
from trimast.agent.core.log_effects import OrderRefusal, RefuseOrder
from trimast.agent.core.records import EpochSeen, Record, StatusReported
from trimast.agent.core.recovery import recover
from trimast.agent.core.state import AgentRules
from trimast.model import agent_link
from trimast.model.agent import HeldVolume, VolumeRecord
from trimast.model.agent_link import (
    AgentRejected,
    DiskSpace,
    Hello,
    KeepVolumes,
    KillTask,
    LinkId,
    Ping,
    ReportsTaken,
    StatusReports,
    VolumesDestroyed,
)
from trimast.model.ids import FrameworkId, TaskId, TaskKey
from trimast.model.status_update import StatusReason, StatusSource
from trimast.model.task_lifecycle import NEXT_STATES, TaskState

STEPS = 400
KEYS = [TaskKey(FrameworkId("f"), TaskId(name)) for name in "abc"]


class World:
    """An agent with a disk that loses unsynced data, a master that repeats orders, and crashes."""

    rules = AgentRules(link_timeout_ms=100_000)

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.stamps = CountedStamps()
        self.now_ms = 0
        self.disk: list[Record] = []
        self.writing: list[fx.WriteRecords] = []
        self.starting: list[fx.StartProcess] = []
        self.alive: list[tuple[TaskKey, int]] = []
        self.started: list[tuple[TaskKey, int]] = []
        self.sent: dict[tuple[TaskKey, int], list[tuple[int, TaskState]]] = {}
        self.unacknowledged: list[bytes] = []
        self.epoch = 1
        self.link_id = 0
        self.is_dialling = False
        self.restarts = 0
        self.reboots = 0
        self.info = INFO
        self.ends: dict[tuple[TaskKey, int], ev.ProcessExited | ev.StartFailed] = {}
        self.finding: list[fx.FindProcess] = []
        self.begin()

    def begin(self) -> None:
        state, effects = recover(self.disk, self.rules, self.info)
        self.agent = Agent(state, self.stamps)
        self.writing, self.starting, self.finding = [], [], []
        for effect in effects:
            self.perform(effect)

    def feed(self, event: ev.AgentEvent) -> None:
        for effect in self.agent.handle(event, self.now_ms):
            self.perform(effect)
        if isinstance(event, ev.DeadlinePassed):
            deadline_ms = self.agent.next_deadline_ms()
            assert deadline_ms is None or deadline_ms > self.now_ms

    def perform(self, effect: fx.AgentEffect) -> None:
        match effect:
            case fx.WriteRecords():
                assert effect.records
                self.writing.append(effect)
            case fx.StartProcess():
                assert self.record_of(effect) in self.disk
                assert (effect.key, effect.fence) not in self.started
                self.started.append((effect.key, effect.fence))
                self.starting.append(effect)
            case fx.FindProcess():
                self.finding.append(effect)
            case agent_link.StatusReports():
                for sent in effect.reports:
                    assert StatusReported(sent) in self.disk
                    launch = (TaskKey(sent.framework_id, sent.task_id), sent.fence)
                    self.sent.setdefault(launch, []).append((sent.sequence, sent.state))
                    self.unacknowledged.append(sent.uuid)
            case fx.OpenLink():
                self.is_dialling = True
            case fx.CloseLink():
                self.is_dialling = True
            case fx.ExitAgent():
                raise AssertionError("nobody asked it to end")
            case _:
                pass

    def record_of(self, start: fx.StartProcess) -> Record:
        return accepted(start.key, start.fence, boot_id=self.info.boot_id)

    def launch(self, key: TaskKey, fence: int) -> ev.RunTasks:
        return run_order(key, fence)

    def say(self, order: ev.Order, epoch: int) -> None:
        had_link = self.agent.state.link is not None
        self.feed(ev.OrderReceived(LinkId(self.link_id), epoch, order))
        if had_link and epoch < self.epoch_on_disk():
            assert self.agent.state.link is None

    def epoch_on_disk(self) -> int:
        return max((r.epoch for r in self.disk if isinstance(r, EpochSeen)), default=0)

    def step(self) -> None:
        self.now_ms += self.random.randrange(300)
        key = self.random.choice(KEYS)
        match self.random.randrange(14):
            case 0 | 1 | 2 if self.writing:
                count = self.random.randint(1, len(self.writing))
                done, self.writing = self.writing[:count], self.writing[count:]
                self.disk += [record for write in done for record in write.records]
                self.feed(ev.RecordsWritten(done[-1].batch_id))
            case 3 | 4 if self.is_dialling:
                self.is_dialling = False
                self.link_id += 1
                self.feed(ev.LinkOpened(LinkId(self.link_id)))
                self.say(welcome(send_inventory=self.random.random() < 0.5), self.epoch)
            case 5 | 6:
                fence = self.random.randint(1, 4) + self.epoch
                self.say(self.launch(key, fence), self.epoch)
            case 7:
                self.say(
                    ev.KillTasks((KillTask(*key, self.random.choice([None, 0, 500])),)), self.epoch
                )
            case 8 | 9 if self.starting:
                order = self.starting.pop(self.random.randrange(len(self.starting)))
                place = (order.key, order.fence)
                if self.random.random() < 0.2:
                    self.ends[place] = ev.StartFailed(*place, "why")
                    self.feed(self.ends[place])
                else:
                    self.alive.append(place)
                    self.feed(ev.ProcessStarted(*place, 42, 99))
            case 8 | 9 | 10 if self.finding:
                self.find(self.finding.pop(self.random.randrange(len(self.finding))))
            case 10 if self.alive:
                place = self.alive.pop(self.random.randrange(len(self.alive)))
                self.ends[place] = ev.ProcessExited(*place, self.random.choice([0, 1]), None)
                if not any((order.key, order.fence) == place for order in self.finding):
                    self.feed(self.ends[place])
            case 11 if self.unacknowledged:
                uuids = self.random.choices(self.unacknowledged, k=2)
                self.say(ReportsTaken(tuple(uuids)), self.epoch)
            case 12:
                deadline_ms = self.agent.next_deadline_ms()
                if deadline_ms is not None:
                    self.now_ms = max(self.now_ms, deadline_ms)
                    self.feed(ev.DeadlinePassed())
                self.say(Ping(), self.epoch - (self.random.random() < 0.1))
            case 13:
                self.disturb()
            case _:
                self.say(Ping(), self.epoch)

    def find(self, order: fx.FindProcess) -> None:
        """Send the response of the launcher, which survives the agent but not a reboot."""
        place = (order.key, order.fence)
        end = self.ends.get(place)
        if place in self.alive or isinstance(end, ev.ProcessExited):
            self.feed(ev.ProcessStarted(*place, 42, 99))
        if end is not None:
            self.feed(end)
        elif order.pid and place not in self.alive:
            self.feed(ev.ProcessVanished(*place, ev.VanishReason.MACHINE_RESTARTED))
        elif place not in self.alive:
            self.feed(ev.ProcessMissing(*place))

    def disturb(self) -> None:
        dice = self.random.random()
        if dice < 0.3:
            self.epoch += 1
        elif dice < 0.6 and not self.is_dialling:
            self.feed(ev.LinkClosed(LinkId(self.link_id), "gone"))
        elif dice < 0.7:
            # After a crash, unsynced records may be on disk completely, partly or not at all.
            self.disk += [
                record
                for write in self.writing[: self.random.randint(0, len(self.writing))]
                for record in write.records
            ]
            self.restarts += 1
            if self.random.random() < 0.2:
                self.reboots += 1
                self.info = replace(INFO, boot_id=f"boot-{self.reboots + 1}")
                self.alive = []
            self.begin()

    def check_reports(self) -> None:
        for reports in self.sent.values():
            states = dict(reports)
            ordered = [states[sequence] for sequence in sorted(states)]
            assert len(states) == len(set(reports)), "one number, one report"
            for earlier, later in pairwise(ordered):
                assert later in NEXT_STATES[earlier]


@pytest.mark.parametrize("seed", range(60))
def test_random_events_never_break_a_promise(seed: int) -> None:
    world = World(seed)
    for _ in range(STEPS):
        world.step()
    world.check_reports()


def test_the_random_runs_reach_all_important_states() -> None:
    """Guards the test above: runs without crashes and tasks would prove nothing."""
    worlds = [World(seed) for seed in range(20)]
    for world in worlds:
        for _ in range(STEPS):
            world.step()
    assert sum(len(world.started) for world in worlds) > 200
    assert sum(world.restarts for world in worlds) > 20
    ends = [s for w in worlds for reports in w.sent.values() for _, s in reports if s.is_terminal]
    assert {TaskState.FINISHED, TaskState.FAILED, TaskState.KILLED, TaskState.LOST} <= set(ends)
    assert TaskState.DROPPED in ends
    assert sum(world.reboots for world in worlds) > 5


def test_the_same_events_have_the_same_effects() -> None:
    worlds = [World(7), World(7)]
    for world in worlds:
        for _ in range(STEPS):
            world.step()
    assert worlds[0].sent == worlds[1].sent


SHORT = DiskSpaceChanged("its disk is nearly full")
ENOUGH = DiskSpaceChanged("")
DROPPED = report(
    1,
    TaskState.DROPPED,
    source=StatusSource.AGENT,
    reason=StatusReason.CONTAINER_LAUNCH_FAILED,
    message="The agent accepts no new tasks: its disk is nearly full",
)


def test_the_master_is_informed_of_a_shortage_and_of_the_recovery() -> None:
    agent = welcomed_agent()
    assert agent.handle(SHORT, 0) == [DiskSpace(LINK, is_short=True)]
    assert agent.handle(ENOUGH, 0) == [DiskSpace(LINK, is_short=False)]


def test_the_next_hello_contains_the_shortage() -> None:
    agent = welcomed_agent()
    agent.handle(LinkClosed(LINK, "gone"), 0)
    assert agent.handle(SHORT, 0) == []
    [hello] = agent.handle(LinkOpened(LinkId(2)), 0)
    assert isinstance(hello, Hello)
    assert (hello.agent_id, hello.epoch_seen, hello.is_short_of_space) == (AGENT, EPOCH, True)


def test_a_launch_is_dropped_and_never_started() -> None:
    agent = welcomed_agent()
    agent.handle(SHORT, 0)
    assert records_in(said(agent, run_order())) == [accepted(), StatusReported(DROPPED)]
    assert on_disk(agent) == [StatusReports(LINK, (DROPPED,))]
    agent.handle(ENOUGH, 0)
    said(agent, run_order())
    assert of_type(on_disk(agent), StartProcess) == []


def test_running_tasks_are_reported_as_usual() -> None:
    agent = agent_with_running_task()
    agent.handle(SHORT, 0)
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    assert on_disk(agent) == [StatusReports(LINK, (FINISHED,))]


def test_tasks_are_accepted_again_after_a_shortage() -> None:
    agent = welcomed_agent()
    agent.handle(SHORT, 0)
    said(agent, run_order())
    agent.handle(ENOUGH, 0)
    said(agent, run_order(OTHER, 8))
    [start] = of_type(on_disk(agent), StartProcess)
    assert isinstance(start, StartProcess)
    assert start.key == OTHER


VOLUME = HeldVolume("db", "files", 7)


def test_orders_reach_the_disk_and_destroyed_volumes_are_reported() -> None:
    agent = welcomed_agent()
    records = (VolumeRecord(VOLUME, is_doomed=True),)
    assert said(agent, KeepVolumes(records)) == [ReconcileVolumes(records)]
    gone = VolumesGone((VOLUME,))
    assert agent.handle(gone, 0) == [VolumesDestroyed(LINK, (VOLUME,))]
    agent.handle(LinkClosed(LINK, "test"), 0)
    assert agent.handle(gone, 0) == []


KILL = ev.KillTasks((KillTask(*KEY, None),))
EVERY_ORDER = [
    run_order(OTHER),
    KILL,
    ReportsTaken((uuid(1),)),
    Ping(),
    AgentRejected("x", is_permanent=True),
    welcome(),
]


@pytest.mark.parametrize("order", EVERY_ORDER, ids=lambda o: type(o).__name__)
def test_orders_of_an_earlier_epoch_are_refused(order: ev.Order) -> None:
    agent = agent_with_running_task()
    assert said(agent, order, epoch=EPOCH - 1) == [
        RefuseOrder(OrderRefusal.STALE_EPOCH, EPOCH - 1),
        fx.CloseLink(LINK, "the master's epoch 2 is older than epoch 3"),
        fx.OpenLink(EPOCH),
    ]


@pytest.mark.parametrize(
    "order", [order for order in EVERY_ORDER if order != Ping()], ids=lambda o: type(o).__name__
)
def test_orders_of_a_new_epoch_wait_until_it_is_on_disk(order: ev.Order) -> None:
    agent = agent_with_running_task()
    assert said(agent, order, epoch=EPOCH + 1) == [fx.WriteRecords(5, (EpochSeen(EPOCH + 1),))]
    assert on_disk(agent) != []


def test_waiting_orders_are_executed_in_order() -> None:
    agent = agent_with_running_task()
    said(agent, KILL, epoch=4)
    assert said(agent, KeepVolumes(()), epoch=4) == []
    assert on_disk(agent) == [fx.TerminateProcess(KEY, 7), fx.ReconcileVolumes(())]


def test_a_ping_does_not_wait_for_the_disk() -> None:
    agent = agent_with_running_task()
    said(agent, KILL, epoch=4)
    assert said(agent, Ping(), epoch=4) == [agent_link.Pong(LINK)]


def test_a_task_of_a_new_epoch_starts_after_both_are_on_disk() -> None:
    agent = welcomed_agent()
    said(agent, run_order(), epoch=4)
    [write] = on_disk(agent)
    assert isinstance(write, fx.WriteRecords)
    assert isinstance(on_disk(agent)[0], fx.StartProcess)


def test_waiting_orders_are_dropped_with_their_link() -> None:
    agent = agent_with_running_task()
    said(agent, KILL, epoch=4)
    agent.handle(ev.LinkClosed(LINK, "gone"), 0)
    assert on_disk(agent) == []


def test_the_agent_searches_only_for_leaders_of_the_newest_epoch() -> None:
    agent = welcomed_agent()
    said(agent, Ping(), epoch=9)
    assert agent.handle(ev.LinkClosed(LINK, "gone"), 0) == [fx.OpenLink(9)]


def test_orders_of_a_closed_link_are_ignored() -> None:
    agent = welcomed_agent()
    agent.handle(ev.LinkClosed(LINK, "gone"), 0)
    assert agent.handle(ev.OrderReceived(LINK, EPOCH, run_order()), 0) == []
    agent.handle(ev.LinkOpened(LinkId(2)), 0)
    assert agent.handle(ev.OrderReceived(LINK, EPOCH, run_order()), 0) == []


@pytest.mark.parametrize("order", [run_order(), KILL], ids=["run", "kill"])
def test_orders_before_the_registration_are_refused(order: ev.Order) -> None:
    agent = new_agent()
    agent.handle(ev.LinkOpened(LINK), 0)
    said(agent, order)
    assert on_disk(agent) == [RefuseOrder(OrderRefusal.NOT_WELCOMED, EPOCH)]


def test_what_can_be_read_of_an_order_is_done() -> None:
    refusal = RefuseOrder(OrderRefusal.UNREADABLE, EPOCH, detail="why")
    agent = welcomed_agent()
    assert said(agent, ev.UnreadableOrder(("why",), Ping())) == [refusal, agent_link.Pong(LINK)]
    assert said(agent, ev.UnreadableOrder(("why", "why"))) == [refusal, refusal]


def test_a_ping_is_answered() -> None:
    assert said(welcomed_agent(), Ping()) == [agent_link.Pong(LINK)]


def test_too_many_waiting_orders_close_the_link() -> None:
    agent = welcomed_agent(AgentRules(held_orders_max=2))
    for _ in range(2):
        assert of_type(said(agent, KILL, epoch=4), fx.CloseLink) == []
    why = "too many orders arrived while the disk was busy"
    assert said(agent, KILL, epoch=4) == [fx.CloseLink(LINK, why), fx.OpenLink(4)]


def test_a_stall_is_also_reported_in_the_terms_of_older_masters() -> None:
    agent = welcomed_agent()
    closed = DiskSpace(LINK, is_short=True)
    assert agent.handle(StallChanged("it hangs"), 0) == [agent_link.Stall(LINK, "it hangs"), closed]
    assert agent.handle(ENOUGH, 0) == [closed]
    agent.handle(LinkClosed(LINK, "gone"), 0)
    [hello] = agent.handle(LinkOpened(LinkId(2)), 0)
    assert isinstance(hello, Hello)
    assert (hello.stall, hello.is_short_of_space) == ("it hangs", True)
