"""The leader registers a bounded number of agents at a time, and knows when it cannot listen."""

import asyncio

import pytest
from prometheus_client import CollectorRegistry

from trimast.master.server.admission import REGISTERING_MAX, Admission
from trimast.master.server.deaf_time import GAP_MAX_MS, DeafTime
from trimast.model.agent_link import LinkId


def test_agents_are_invited_in_order_as_others_finish() -> None:
    async def story() -> None:
        leads = [False]
        admission = Admission(lambda: leads[0], [].append, CollectorRegistry())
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
        admission = Admission(lambda: True, [].append, CollectorRegistry())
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
