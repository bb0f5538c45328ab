"""Random events in random order never break the agent's promises."""

import pytest

from tests.harness.agent.one_agent import (
    AGENT,
    EPOCH,
    FINISHED,
    KEY,
    LINK,
    OTHER,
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
from tests.harness.agent.random_world import World
from trimast.agent.core import effects as fx
from trimast.agent.core import events as ev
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
from trimast.agent.core.records import EpochSeen, StatusReported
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
from trimast.model.status_update import StatusReason, StatusSource
from trimast.model.task_lifecycle import TaskState

STEPS = 400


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


def test_a_stall_is_reported_at_once_and_in_each_hello() -> None:
    agent = welcomed_agent()
    assert agent.handle(StallChanged("it hangs"), 0) == [agent_link.Stall(LINK, "it hangs")]
    agent.handle(LinkClosed(LINK, "gone"), 0)
    [hello] = agent.handle(LinkOpened(LinkId(2)), 0)
    assert isinstance(hello, Hello)
    assert (hello.stall, hello.is_short_of_space) == ("it hangs", False)
