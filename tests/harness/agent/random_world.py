"""An agent's core under random orders, exits and crashes."""

from itertools import pairwise
from random import Random

from msgspec.structs import replace

from tests.harness.agent.one_agent import INFO, CountedStamps, accepted, run_order, welcome
from trimast.agent.core import effects as fx
from trimast.agent.core import events as ev
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.records import EpochSeen, Record, StatusReported
from trimast.agent.core.recovery import recover
from trimast.agent.core.state import AgentRules
from trimast.model import agent_link
from trimast.model.agent_link import KillTask, LinkId, Ping, ReportsTaken
from trimast.model.ids import FrameworkId, TaskId, TaskKey
from trimast.model.task_lifecycle import NEXT_STATES, TaskState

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
