"""Registration with a master, and the loss of the link."""

from agent import effects as fx
from agent.checkpoints.records import AgentRegistered, EpochSeen
from agent.events import DeadlinePassed, LinkClosed, LinkOpened
from agent.log_notes import LogRegistered
from tests.agent.one_agent import (
    AGENT,
    EPOCH,
    INFO,
    KEY,
    LINK,
    MASTER,
    SILENCE_MS,
    agent_with_running_task,
    new_agent,
    of_type,
    on_disk,
    said,
    welcome,
    welcomed_agent,
)
from trimast.model import agent_link
from trimast.model.agent_link import AgentRejected, LinkId, Ping
from trimast.model.ids import AgentId
from trimast.model.inventory import HeldTask, inventory_digest

HELD = (HeldTask(KEY.framework_id, KEY.task_id, 7),)


def test_a_new_agent_sends_a_hello_without_an_id() -> None:
    agent = new_agent()
    assert agent.handle(LinkOpened(LINK), 0) == [
        agent_link.Hello(LINK, None, INFO, inventory_digest(()), 0)
    ]


def test_the_id_is_recorded_at_the_first_registration() -> None:
    agent = new_agent()
    agent.handle(LinkOpened(LINK), 0)
    assert said(agent, welcome()) == [fx.WriteRecords(1, (EpochSeen(EPOCH),))]
    assert on_disk(agent) == [
        fx.WriteRecords(2, (AgentRegistered(AGENT),)),
        LogRegistered(AGENT, MASTER, EPOCH),
    ]


def test_a_new_agent_sends_its_inventory_once_its_id_is_on_disk() -> None:
    """Otherwise it could return with another id after a crash, and leave tasks behind."""
    agent = new_agent()
    agent.handle(LinkOpened(LINK), 0)
    said(agent, welcome(send_inventory=True))
    assert of_type(on_disk(agent), agent_link.Inventory) == []
    assert on_disk(agent) == [agent_link.Inventory(LINK, ())]


def test_a_known_agent_sends_its_id_epoch_and_task_digest() -> None:
    agent = agent_with_running_task()
    assert agent.handle(LinkClosed(LINK, "gone"), 0) == [fx.OpenLink(EPOCH)]
    assert agent.handle(LinkOpened(LinkId(2)), 1) == [
        agent_link.Hello(LinkId(2), AGENT, INFO, inventory_digest(HELD), EPOCH)
    ]


def test_the_inventory_is_sent_when_it_is_asked_for() -> None:
    agent = agent_with_running_task()
    agent.handle(LinkClosed(LINK, "gone"), 0)
    agent.handle(LinkOpened(LinkId(2)), 1)
    effects = said(agent, welcome(send_inventory=True))
    assert effects[:2] == [
        LogRegistered(AGENT, MASTER, EPOCH),
        agent_link.Inventory(LinkId(2), HELD),
    ]


def test_a_registration_with_another_id_is_refused() -> None:
    agent = welcomed_agent()
    agent.handle(LinkClosed(LINK, "gone"), 0)
    agent.handle(LinkOpened(LinkId(2)), 1)
    why = "registered as agent-2, but this is agent-1"
    assert said(agent, welcome(agent_id=AgentId("agent-2"))) == [
        fx.CloseLink(LinkId(2), why),
        fx.OpenLink(EPOCH),
    ]
    assert agent.state.agent_id == AGENT


def test_the_link_to_a_silent_master_is_closed() -> None:
    agent = welcomed_agent()
    assert agent.next_deadline_ms() == SILENCE_MS
    why = f"the master has been silent for {SILENCE_MS} ms"
    assert agent.handle(DeadlinePassed(), SILENCE_MS) == [
        fx.CloseLink(LINK, why),
        fx.OpenLink(EPOCH),
    ]
    assert agent.next_deadline_ms() is None


def test_every_message_of_the_master_resets_the_timeout() -> None:
    agent = welcomed_agent()
    said(agent, Ping(), now_ms=4_000)
    assert agent.handle(DeadlinePassed(), SILENCE_MS) == []
    assert agent.next_deadline_ms() == 14_000
    assert agent.handle(DeadlinePassed(), 14_000)[1:] == [fx.OpenLink(EPOCH)]


def test_a_master_that_does_not_register_the_agent_is_left() -> None:
    agent = new_agent()
    agent.handle(LinkOpened(LINK), 0)
    assert of_type(agent.handle(DeadlinePassed(), 10_000), fx.CloseLink)


def test_the_end_of_an_earlier_link_is_ignored() -> None:
    agent = welcomed_agent()
    agent.handle(LinkClosed(LINK, "gone"), 0)
    agent.handle(LinkOpened(LinkId(2)), 0)
    assert agent.handle(LinkClosed(LINK, "gone"), 1) == []


def test_an_agent_that_is_rejected_for_now_tries_again() -> None:
    agent = welcomed_agent()
    why = "rejected by the master: busy"
    assert said(agent, AgentRejected("busy", is_permanent=False)) == [
        fx.CloseLink(LINK, why),
        fx.OpenLink(EPOCH),
    ]


def test_an_agent_that_is_rejected_for_ever_exits_without_ending_its_tasks() -> None:
    for agent in (welcomed_agent(), agent_with_running_task()):
        effects = said(agent, AgentRejected("removed", is_permanent=True))
        assert effects[-1] == fx.ExitAgent(1, "rejected by the master: removed")
        assert of_type(effects, fx.TerminateProcess) == []
