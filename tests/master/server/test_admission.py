"""The leader registers a bounded number of agents at a time, and knows when it cannot listen."""

import asyncio
from types import SimpleNamespace
from typing import cast

import pytest
from prometheus_client import CollectorRegistry

from tests.harness.conditions import until
from tests.harness.leader.led_cluster import AGENT, AGENT_INFO
from trimast.master.leader.events import AgentsStandingBy
from trimast.master.server.admission import PRESENTED_MAX, REGISTERING_MAX, Admission
from trimast.master.server.deaf_time import GAP_MAX_MS, DeafTime
from trimast.master.server.leadership import ActiveLeader
from trimast.master.server.warm_up import count_streams
from trimast.model.agent_link import Hello, LinkId


def test_agents_are_invited_in_order_as_others_finish() -> None:
    async def story() -> None:
        leads = [False]
        admission = Admission(lambda: leads[0], lambda _event: None, CollectorRegistry())
        tickets = [admission.enqueue(LinkId(number)) for number in range(REGISTERING_MAX + 3)]
        *_, gone, following, last = tickets
        assert (admission.waiting, admission.backlog) == (len(tickets), 0)
        leads[0] = True
        admission.begin_epoch()
        assert (admission.backlog, gone.invited.done()) == (3, False)
        gone.invited.cancel()
        for _ in range(2):
            admission.release(tickets[0])
        assert (following.invited.done(), last.invited.done()) == (True, False)
        admission.expect(tickets[1], within_s=0)  # It is dead, and sends no hello.
        await last.invited
        assert admission.backlog == 0

    asyncio.run(story())


def test_agents_that_never_read_their_invitations_do_not_block_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def story() -> None:
        admission = Admission(lambda: True, lambda _event: None, CollectorRegistry())
        *_, last = [admission.enqueue(LinkId(number)) for number in range(REGISTERING_MAX + 1)]
        await asyncio.wait_for(last.invited, 20)

    monkeypatch.setattr("trimast.master.server.admission.WELCOME_WITHIN_S", 0)
    asyncio.run(story())


def test_stalls_and_backlogs_do_not_count_as_listening() -> None:
    now_ms, has_backlog = 0, False
    deaf = DeafTime(lambda: now_ms, lambda: has_backlog, CollectorRegistry())
    now_ms = 100
    deaf.probe()
    assert deaf.total_ms(200) == 0
    now_ms, has_backlog = 40_100, True
    assert deaf.total_ms(now_ms) == 40_000 - GAP_MAX_MS, "a timer may fire before the probe"
    deaf.probe()
    now_ms, has_backlog = 40_200, False
    deaf.probe()
    assert deaf.total_ms(40_300) == 40_100 - GAP_MAX_MS


class Crowd:
    """Agents that have described themselves to a follower."""

    def __init__(self, count: int) -> None:
        self.is_leading = False
        self.presented: list[AgentsStandingBy] = []
        self.admission = Admission(
            lambda: self.is_leading, self.presented.append, CollectorRegistry()
        )
        self.tickets = [self.admission.enqueue(LinkId(number)) for number in range(count)]
        for number in range(count):
            self.describe(number)

    def describe(self, number: int, *, is_urgent: bool = False) -> None:
        hello = Hello(LinkId(number), AGENT, AGENT_INFO, b"", 0)
        self.admission.stand_by(hello, is_urgent=is_urgent)

    async def elect(self) -> list[int]:
        """Begin an epoch, and return the sizes of the batches that its leader gets."""
        self.is_leading = True
        self.presented.clear()
        self.admission.begin_epoch()
        await until(lambda: not self.admission.backlog)
        return [len(event.hellos) for event in self.presented]

    def list_invited(self) -> list[int]:
        return [ticket.link_id for ticket in self.tickets if ticket.invited.done()]


def test_a_few_agents_are_invited_instead_of_presented() -> None:
    async def story() -> None:
        crowd = Crowd(REGISTERING_MAX)
        assert await crowd.elect() == []
        assert len(crowd.list_invited()) == REGISTERING_MAX

    asyncio.run(story())


def test_every_epoch_is_presented_the_agents_that_still_wait() -> None:
    async def story() -> None:
        crowd = Crowd(PRESENTED_MAX + 2)
        assert await crowd.elect() == [PRESENTED_MAX, 2]
        crowd.is_leading = False
        crowd.admission.release(crowd.tickets[0])
        crowd.describe(1)
        assert await crowd.elect() == [PRESENTED_MAX, 1]
        assert crowd.admission.uninvited == PRESENTED_MAX + 1

    asyncio.run(story())


def test_reports_orders_changes_and_old_agents_get_invitations() -> None:
    async def story() -> None:
        crowd = Crowd(PRESENTED_MAX)
        old_agent = crowd.admission.enqueue(LinkId(PRESENTED_MAX))
        crowd.describe(1, is_urgent=True)
        await crowd.elect()
        crowd.admission.invite(LinkId(2))
        crowd.describe(2)  # This has crossed its invitation.
        crowd.describe(3)
        assert crowd.list_invited() == [1, 2, 3]
        assert old_agent.invited.done()
        assert crowd.admission.waiting == PRESENTED_MAX - 3

    asyncio.run(story())


def test_an_agent_counts_once_as_connected_before_and_after_an_election() -> None:
    async def story() -> None:
        count = REGISTERING_MAX + 3
        crowd = Crowd(count)
        assert count_streams(crowd.admission, None) == count
        await crowd.elect()
        links = {hello.link_id for event in crowd.presented for hello in event.hellos}
        links.update(map(LinkId, crowd.list_invited()))
        state = SimpleNamespace(agents=SimpleNamespace(links=links))
        leader = cast(ActiveLeader, SimpleNamespace(state=state))
        assert count_streams(crowd.admission, leader) == count

    asyncio.run(story())
