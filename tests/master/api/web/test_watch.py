"""The event stream over a WebSocket: where it begins, what it leaves out, and what it refuses."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from aiohttp.test_utils import TestClient, TestServer
from prometheus_client import CollectorRegistry

from tests.harness.replication.in_memory import InMemoryLog
from trimast.master.api.web import watch
from trimast.master.api.web.watch_hub import WatchHub
from trimast.master.leader.settings import LeaderSettings
from trimast.master.metrics.counters import MasterMetrics
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.leadership import Leadership
from trimast.master.server.peers import MasterAddress, PeerDirectory
from trimast.master.server.registry_log import RegistryLog
from trimast.master.views.events import LogEvent, Subject
from trimast.model.ids import MasterId
from trimast.net.server.http_server import new_application
from trimast.replication.membership import Configuration

OWN = MasterId("m1")
Client = TestClient[Any, Any]


def with_a_follower(test: Callable[[Client, RegistryLog], Awaitable[None]]) -> None:
    """Run `test` with a client of a follower that has the events 11 to 15."""

    async def run() -> None:
        registry_log = RegistryLog()
        registry_log.history.ring.restart_at(10)
        for index in range(11, 16):
            event = LogEvent(index, 0, Subject.TASK, f"t{index}", "running")
            registry_log.history.ring.add(index, [event])
        metrics = MasterMetrics(CollectorRegistry(), registry_log.state)
        leadership = Leadership(OWN, "c", registry_log, LeaderSettings(), metrics)
        log = InMemoryLog(registry_log, leadership, later=asyncio.get_running_loop().call_soon)
        masters = {OWN: MasterAddress("", "", "127.0.0.1:5050")}
        directory = PeerDirectory(OWN, masters, lambda: Configuration(0, {}))
        app = new_application()
        leader_check = LeaderCheck(leadership, directory, log)
        hub = WatchHub("c", leader_check, registry_log, list, None)
        watch.WatchApi(hub, registry_log).mount(app)
        async with asyncio.timeout(20), TestClient(TestServer(app)) as client:
            await test(client, registry_log)

    asyncio.run(run())


async def first(client: Client, query: str, kind: str) -> Any:
    """The first message of this kind."""
    async with client.ws_connect(f"/watch?{query}") as socket:
        while (message := await socket.receive_json())["type"] != kind:
            pass
        return message


def indexes(message: Any) -> list[int]:
    return [event["index"] for event in message["events"]]


def test_the_stream_begins_where_the_client_wants() -> None:
    async def test(client: Client, _log: RegistryLog) -> None:
        assert indexes(await first(client, "after=13", "events")) == [14, 15]
        assert indexes(await first(client, "last=3", "events")) == [13, 14, 15]
        assert indexes(await first(client, "", "events")) == []
        newest = await first(client, "last=5&limit=2", "events")
        assert (indexes(newest), newest["left_out"], newest["newest"]) == ([14, 15], 3, 15)

    with_a_follower(test)


def test_a_gap_is_announced(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch, "CATCH_UP_S", 0)

    async def test(client: Client, _log: RegistryLog) -> None:
        assert (await first(client, "after=3", "resync"))["after"] == 10
        assert (await first(client, "after=99", "resync"))["after"] == 10

    with_a_follower(test)


def test_a_client_that_is_ahead_waits_until_this_master_has_caught_up() -> None:
    async def test(client: Client, log: RegistryLog) -> None:
        async with client.ws_connect("/watch?after=16") as socket:
            assert (await socket.receive_json())["newest"] == 15
            for index in (16, 17):
                event = LogEvent(index, 0, Subject.TASK, "new", "running")
                log.history.ring.add(index, [event])
            assert indexes(await socket.receive_json()) == [17]

    with_a_follower(test)


def test_invalid_requests_and_too_many_clients_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(client: Client, _log: RegistryLog) -> None:
        assert (await client.get("/watch?after=x")).status == 400
        assert (await client.get("/watch")).status == 426
        monkeypatch.setattr(watch, "WATCHERS_MAX", 0)
        assert (await client.get("/watch")).status == 503

    with_a_follower(test)
