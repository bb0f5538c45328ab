"""The notices of an agent to the masters at which it waits. The tests run in virtual time."""

import asyncio
from typing import cast

from msgspec.structs import replace

from tests.harness.leader.led_cluster import AGENT, AGENT_INFO, LINK
from tests.harness.virtual_time_loop import run_in_virtual_time
from trimast.agent.server.standby_notice import OVERDUE_S, Call, StandbyNotice
from trimast.model.agent_link import Hello
from trimast.protos.trimast.v1.agent_link_pb2 import AgentMessage


class WaitingStream:
    """The stream of a linked agent to a follower."""

    def __init__(self) -> None:
        self.hello = Hello(LINK, AGENT, AGENT_INFO, b"", 0)
        self.report: bytes | None = None
        self.sent: list[AgentMessage] = []
        self.call = cast(Call, self)
        self.notice = StandbyNotice(lambda: self.hello, lambda: self.report)
        self.notice.set_linked(True)
        self.notice.add(self.call)

    async def write(self, message: AgentMessage) -> None:
        self.sent.append(message)

    async def review(self, for_s: float = 0.1) -> list[bool]:
        """Return the urgency of each message so far."""
        self.notice.review_soon()
        await asyncio.sleep(for_s)
        return [message.standby.is_urgent for message in self.sent]


def test_only_changes_are_sent_and_none_after_the_invitation() -> None:
    async def story() -> None:
        stream = WaitingStream()
        assert await stream.review() == [False]
        stream.hello = replace(stream.hello, is_stopping=True)
        assert await stream.review() == [False, False]
        assert stream.notice.remove(stream.call) is None
        stream.hello = replace(stream.hello, is_short_of_space=True)
        assert await stream.review() == [False, False]

    run_in_virtual_time(story())


def test_a_report_is_urgent_when_it_is_overdue_or_has_no_link() -> None:
    async def story() -> None:
        stream = WaitingStream()
        stream.report = b"first"
        assert await stream.review() == [False]
        assert await stream.review(OVERDUE_S) == [False, True]
        stream.report = None
        assert await stream.review() == [False, True, False]
        stream.report = b"second"
        stream.notice.set_linked(False)
        assert await stream.review() == [False, True, False, True]

    run_in_virtual_time(story())


def test_a_goodbye_waits_for_the_response_of_the_leader() -> None:
    async def story() -> None:
        stream = WaitingStream()
        goodbye = asyncio.create_task(stream.notice.say_goodbye(timeout_s=60))
        await stream.review()
        assert stream.sent[-1].HasField("goodbye")
        assert not goodbye.done()
        assert stream.notice.remove(stream.call) is None
        await asyncio.wait_for(goodbye, 1)

    run_in_virtual_time(story())
