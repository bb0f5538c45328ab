"""Watchers share messages, and leave the event loop to others."""

import asyncio
import json
from typing import Any, cast

import pytest

from trimast.master.api.web import watch_hub
from trimast.master.api.web.watch_hub import TICK_S, WAKEUPS_PER_ITERATION, WatchHub, tick_s
from trimast.master.server.registry_log import RegistryLog
from trimast.master.views.events import LogEvent, Subject


def new_hub(registry_log: RegistryLog) -> WatchHub:
    return WatchHub("c", cast(Any, None), registry_log, list, None)


def test_a_few_watchers_wake_in_each_event_loop_iteration(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch_hub, "TICK_S", 0)

    async def story() -> None:
        hub, woken = new_hub(RegistryLog()), [0]

        async def watch() -> None:
            await hub.next_tick()
            woken[-1] += 1

        async with asyncio.timeout(20), asyncio.TaskGroup() as watchers:
            for _ in range(4 * WAKEUPS_PER_ITERATION):
                watchers.create_task(watch())
            while sum(woken) < 4 * WAKEUPS_PER_ITERATION:
                woken.append(0)
                await asyncio.sleep(0)
        assert max(woken) == WAKEUPS_PER_ITERATION

    asyncio.run(story())


def test_many_watchers_are_served_less_often() -> None:
    assert tick_s(1) == tick_s(25) == TICK_S
    assert tick_s(500) == 2.0


def test_watchers_of_a_tick_share_a_message_although_the_log_grows() -> None:
    registry_log = RegistryLog()
    ring = registry_log.history.ring

    def happen(index: int) -> None:
        ring.add(index, [LogEvent(index, 0, Subject.TASK, f"t{index}", "running")])

    async def story() -> None:
        hub = new_hub(registry_log)
        for index in (1, 2, 3):
            happen(index)
        async with asyncio.timeout(20):
            await hub.next_tick()
        first = hub.events(1, None)
        happen(4)
        assert hub.events(1, None) is first
        assert [event["index"] for event in json.loads(first[0])["events"]] == [2, 3]
        assert hub.events(4, None)[1] == 4, "a cursor never goes back"
        async with asyncio.timeout(20):
            await hub.next_tick()
        assert hub.events(3, None)[1] == 4

    asyncio.run(story())
