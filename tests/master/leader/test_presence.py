"""Agents have one link and frameworks one stream; disconnected ones have a deadline."""

from tests.harness.leader.led_cluster import AGENT, AGENT_INFO, FRAMEWORK
from trimast.master.leader.presence import (
    AgentLink,
    AgentPresence,
    FrameworkPresence,
    FrameworkStream,
    LinkStage,
    StreamId,
)
from trimast.model.agent_link import LinkId
from trimast.model.ids import AgentId


def a_link(number: int, stage: LinkStage = LinkStage.ACTIVE) -> AgentLink:
    return AgentLink(LinkId(number), AGENT, AGENT_INFO, b"", stage, last_message_ms=0, ping_at_ms=0)


def test_a_newer_link_replaces_the_older() -> None:
    presence = AgentPresence()
    first, second = a_link(1), a_link(2)
    assert presence.connect(first) is None
    assert presence.connect(second) is first
    assert presence.disconnect(LinkId(1), lost_at_ms=9) is None
    assert presence.active_link(AGENT) is second


def test_a_disconnected_agent_is_lost_after_its_deadline() -> None:
    presence = AgentPresence()
    presence.connect(a_link(1))
    presence.disconnect(LinkId(1), lost_at_ms=9)
    assert presence.lost_at_ms == {AGENT: 9}
    presence.connect(a_link(2, LinkStage.ADMITTING))
    assert presence.lost_at_ms == {AGENT: 9}, "it may be stalled"
    presence.forget_absence(AGENT)
    assert presence.lost_at_ms == {}
    assert presence.active_link(AGENT) is None


def test_only_the_newest_stream_is_subscribed() -> None:
    presence = FrameworkPresence()
    streams = [FrameworkStream(StreamId(n), FRAMEWORK, frozenset(), 0) for n in (1, 2)]
    for stream in streams:
        presence.streams[stream.stream_id] = stream
    assert presence.subscribed(StreamId(1)) is None
    presence.subscribe(streams[0])
    assert presence.subscribed(StreamId(1)) is streams[0]
    assert presence.subscribe(streams[1]) is streams[0]
    assert presence.subscribed(StreamId(1)) is None
    assert presence.disconnect(StreamId(2)) is streams[1]
    assert presence.stream_of == {}


def test_links_are_kept_in_the_order_of_their_next_pings() -> None:
    presence = AgentPresence(awaited={AGENT})
    first = a_link(1)
    second = a_link(2)
    second.agent_id = AgentId("a2")
    presence.connect(first)
    presence.connect(second)
    presence.schedule_ping(first, 100)
    assert list(presence.links.values()) == [second, first]
    assert not presence.awaited


def test_a_subscription_cancels_the_removal_of_its_framework() -> None:
    presence = FrameworkPresence(removed_at_ms={FRAMEWORK: 9})
    presence.subscribe(FrameworkStream(StreamId(1), FRAMEWORK, frozenset(), 0))
    assert not presence.removed_at_ms
