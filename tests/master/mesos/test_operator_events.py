"""Watchers: all hear the same, none delays another, and none is waited for."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from tests.harness.leader.led_cluster import (
    AGENT,
    AGENT_INFO,
    FRAMEWORK,
    FRAMEWORK_INFO,
    LINK,
    a_cluster_with_agent_and_framework,
    a_welcome,
)
from tests.harness.virtual_time_loop import run_in_virtual_time
from trimast.auth.principal import Principal, acting_for
from trimast.master.leader.effects import SendOrder
from trimast.master.leader.events import AgentDisconnected
from trimast.master.leader.presence import StreamId
from trimast.master.mesos import operator_events
from trimast.master.mesos.operator_events import BACKLOG_MAX, ClusterWatch, Watcher
from trimast.master.registry.cluster.agents import AdmitAgent, MarkAgentUnreachable
from trimast.master.registry.frameworks.registration import AdmitFramework, RemoveFramework
from trimast.master.registry.outcome import APPLIED
from trimast.mesos.calls import JSON, PROTOBUF
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.process.fair_slots import NoFreeSlot
from trimast.protos.mesos.v1.master import master_pb2


class Watched:
    def __init__(self) -> None:
        self.cluster = a_cluster_with_agent_and_framework()
        self.registry = CollectorRegistry()
        self.watch = ClusterWatch(lambda: self.cluster.leader.state, self.registry)

    def listen(self, content_type: str = JSON) -> Watcher:
        _, watcher = self.watch.join(content_type)
        self.watch.begin_sync(content_type)
        return watcher

    def count(self, name: str, **labels: str) -> float | None:
        return self.registry.get_sample_value(f"trimast_master_{name}", labels)


async def heard(watcher: Watcher) -> list[dict[str, Any]]:
    watcher.outbox.close()
    return [
        json.loads(event.record(JSON).partition(b"\n")[2])
        async for batch in watcher.outbox.batches()
        for event in batch
    ]


def told(story: Callable[[Watched], Awaitable[None]]) -> None:
    async def tell() -> None:
        await story(Watched())

    asyncio.run(tell())


def test_watchers_receive_events_in_order() -> None:
    async def story(watched: Watched) -> None:
        watcher = watched.listen()
        admitted = AdmitFramework(FRAMEWORK, FRAMEWORK_INFO)
        watched.watch.decided(admitted, APPLIED)
        watched.watch.performed(SendOrder(LINK, a_welcome(AGENT, False, 2_000)))
        watched.watch.decided(MarkAgentUnreachable(AGENT), APPLIED)
        watched.cluster.framework_subscribes(stream_id=StreamId(2))
        watched.watch.decided(admitted, APPLIED)
        events = await heard(watcher)
        assert [event["type"] for event in events] == [
            "FRAMEWORK_ADDED",
            "AGENT_ADDED",
            "AGENT_REMOVED",
            "FRAMEWORK_UPDATED",
        ]
        agent = events[1]["agent_added"]["agent"]
        assert (agent["active"], agent["agent_info"]["id"]) == (True, {"value": AGENT})
        assert watched.count("watch_events_total") == 4

    told(story)


def test_watchers_receive_no_events_before_the_state() -> None:
    async def story(watched: Watched) -> None:
        _, early = watched.watch.join(JSON)
        _, other = watched.watch.join(PROTOBUF)
        watched.watch.performed(SendOrder(LINK, a_welcome(AGENT, False, 2_000)))
        watched.watch.begin_sync(JSON)
        watched.watch.performed(SendOrder(LINK, a_welcome(AGENT, False, 2_000)))
        assert len(await heard(early)) == 1
        assert await heard(other) == []

    told(story)


def test_agents_that_disconnect_during_admission_are_reported() -> None:
    async def story(watched: Watched) -> None:
        watched.cluster.feed(AgentDisconnected(LINK))
        watcher = watched.listen()
        watched.watch.decided(AdmitAgent(AGENT, AGENT_INFO), APPLIED)
        [event] = await heard(watcher)
        assert (event["type"], event["agent_added"]["agent"]["active"]) == ("AGENT_ADDED", False)

    told(story)


def test_events_are_encoded_once_for_each_type() -> None:
    async def story(watched: Watched) -> None:
        watcher = watched.listen(PROTOBUF)
        watched.watch.decided(MarkAgentUnreachable(AGENT), APPLIED)
        watcher.outbox.close()
        [[encoded]] = [batch async for batch in watcher.outbox.batches()]
        event = master_pb2.Event.FromString(encoded.record(PROTOBUF).partition(b"\n")[2])
        assert event.agent_removed.agent_id.value == AGENT
        assert encoded.record(PROTOBUF) is encoded.record(PROTOBUF)

    told(story)


def test_events_about_missing_records_are_skipped() -> None:
    async def story(watched: Watched) -> None:
        watcher = watched.listen()
        watched.watch.decided(RemoveFramework(FRAMEWORK, None), APPLIED)
        assert await heard(watcher) == []

    told(story)


def test_a_slow_watcher_does_not_affect_others() -> None:
    async def story(watched: Watched) -> None:
        slow = watched.listen()
        for _ in range(BACKLOG_MAX + 1):
            watched.watch.decided(MarkAgentUnreachable(AGENT), APPLIED)
        assert slow.outbox.overflowed
        quick = watched.listen()
        watched.watch.decided(MarkAgentUnreachable(AGENT), APPLIED)
        assert len(await heard(quick)) == 1

    told(story)


def test_one_watcher_too_many_disconnects_the_oldest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(operator_events, "WATCHERS_MAX", 2)

    async def story(watched: Watched) -> None:
        oldest, second, newest = (watched.listen() for _ in range(3))
        watched.watch.decided(MarkAgentUnreachable(AGENT), APPLIED)
        assert await heard(oldest) == []
        assert len(await heard(second)) == len(await heard(newest)) == 1
        assert watched.count("watchers") == 2
        assert watched.count("watchers_cut_off_total", cause="too_many") == 1

    told(story)


def test_the_last_places_are_for_operators(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(operator_events, "WATCHERS_MAX", 10)

    async def story(watched: Watched) -> None:
        with acting_for(Principal(IdentityKind.USER, "ann", Grant(Level.VIEWER))):
            for _ in range(9):
                watched.listen()
            with pytest.raises(NoFreeSlot, match="9 clients watch this master"):
                watched.listen()
        watched.listen()
        assert watched.count("watchers") == 10

    told(story)


def test_heartbeats_continue_while_there_are_watchers() -> None:
    async def story() -> None:
        watched = Watched()
        number, watcher = watched.watch.join(JSON)
        watched.watch.begin_sync(JSON)
        for _ in range(3):
            watched.watch.start_heartbeats(2.0)
        await asyncio.sleep(5.0)
        assert await heard(watcher) == [{"type": "HEARTBEAT"}] * 2
        watched.watch.leave(number)
        await asyncio.sleep(5.0)
        assert watched.watch._heartbeat_timer is None

    run_in_virtual_time(story())


def test_all_streams_end_with_the_leadership() -> None:
    async def story(watched: Watched) -> None:
        watcher = watched.listen()
        watched.watch.start_heartbeats(60.0)
        watched.watch.close_all()
        assert [batch async for batch in watcher.outbox.batches()] == []

    told(story)


def test_events_before_the_state_are_not_repeated() -> None:
    async def story(watched: Watched) -> None:
        early = watched.listen()
        watched.watch.decided(MarkAgentUnreachable(AGENT), APPLIED)
        late = watched.listen()  # It is part of how things are, and on its way to others.
        watched.watch.decided(MarkAgentUnreachable(AGENT), APPLIED)
        assert (len(await heard(early)), len(await heard(late))) == (2, 1)

    told(story)
