"""Orders of deposed leaders are refused, and new epochs are recorded first."""

import pytest

from agent import effects as fx
from agent import events as ev
from agent.checkpoints.records import EpochSeen
from agent.log_notes import OrderRefusal, RefuseOrder
from agent.state import AgentRules
from tests.agent.one_agent import (
    EPOCH,
    KEY,
    LINK,
    OTHER,
    agent_with_running_task,
    new_agent,
    of_type,
    on_disk,
    run_order,
    said,
    uuid,
    welcome,
    welcomed_agent,
)
from trimast.model import agent_link
from trimast.model.agent_link import AgentRejected, KillTask, LinkId, Ping, ReportsTaken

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
        fx.CloseLink(LINK, "the master leads epoch 2, but epoch 3 has begun"),
        fx.OpenLink(EPOCH),
    ]


@pytest.mark.parametrize("order", EVERY_ORDER, ids=lambda o: type(o).__name__)
def test_orders_of_a_new_epoch_wait_until_it_is_on_disk(order: ev.Order) -> None:
    agent = agent_with_running_task()
    assert said(agent, order, epoch=EPOCH + 1) == [fx.WriteRecords(5, (EpochSeen(EPOCH + 1),))]
    assert on_disk(agent) != []


def test_waiting_orders_are_executed_in_order() -> None:
    agent = agent_with_running_task()
    said(agent, KILL, epoch=4)
    assert said(agent, Ping(), epoch=4) == []
    assert on_disk(agent) == [fx.TerminateProcess(KEY, 7), agent_link.Pong(LINK)]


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
        assert of_type(said(agent, Ping(), epoch=4), fx.CloseLink) == []
    why = "too many orders arrived while the disk was busy"
    assert said(agent, Ping(), epoch=4) == [fx.CloseLink(LINK, why), fx.OpenLink(4)]
