"""A follower forwards scheduler calls to the leader, once, and reports failures."""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from prometheus_client import CollectorRegistry

from tests.harness.master.fake_leadership import M1, M2, Leadership, Log
from trimast.auth.principal import ANYBODY, Principal, acting_for
from trimast.master.auth.interceptor import CallLimits
from trimast.master.mesos import forwarder as subject
from trimast.master.mesos.forwarder import FORWARDED_BY, CallForwarder, ForwardedStreams
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.peers import MasterAddress, PeerDirectory
from trimast.mesos.facts import STREAM_ID
from trimast.mesos.legacy_routes import with_refusal_responses
from trimast.model.access import FULL_ACCESS
from trimast.model.identity import IdentityKind
from trimast.net.server.http_guard import ON_BEHALF_OF
from trimast.net.server.http_server import HttpServer, new_application
from trimast.net.server.large_input import LARGE_BYTES
from trimast.process.event_loop import Throttle
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call
from trimast.replication.membership import BLANK

STREAM = {"Mesos-Stream-Id": "s", "Authorization": "Basic eA==", "Cookie": "secret=1"}


async def handle_as_leader(request: web.Request) -> web.Response:
    sent = {"body": (await request.text()), **request.headers}
    return web.json_response(sent, status=202, headers={"X-Internal": "1"})


async def ask_follower(
    leader: str | None = None,
    headers: dict[str, str] = STREAM,
    principal: Principal = ANYBODY,
    frameworks_max: int = 1,
    body: str = "call",
    *,
    is_electing: bool = False,
    elects: bool = True,
    hangs_up: bool = False,
) -> tuple[int, Any, CollectorRegistry]:
    """Ask a follower of the master at `leader`, or of a running one.

    Args:
        is_electing: there is no leader when the request arrives.
        elects: the leader is then elected.
        hangs_up: the client disconnects before that.
    """
    leading = new_application()
    leading.router.add_route("*", "/api/v1/scheduler", handle_as_leader)
    leader_server = HttpServer(leading, host="127.0.0.1", port=0)
    await leader_server.start()
    address = leader_server.address if leader is None else leader
    named = {M1: MasterAddress("", "", "10.0.0.1:1"), M2: MasterAddress("", "", address)}
    log = Log(None if is_electing else M2)
    stand_ins: Any = (Leadership(None), log)
    leader_check = LeaderCheck(stand_ins[0], PeerDirectory(M1, named, lambda: BLANK), stand_ins[1])
    registry = CollectorRegistry()
    limits = CallLimits(
        M1, agents_max=1, frameworks_max=frameworks_max, operator_calls_max=1, registry=registry
    )
    forwarding = CallForwarder(leader_check, limits, Throttle(), registry)
    app = new_application()

    def elect() -> None:
        log.leader_id = M2
        forwarding.leader_changed()

    async def forward(request: web.Request) -> web.StreamResponse:
        if elects:
            asyncio.get_running_loop().call_soon(elect)
        if hangs_up and request.transport is not None:
            request.transport.abort()
        with acting_for(principal):
            return await with_refusal_responses(forwarding.forward)(request)

    app.router.add_route("*", "/api/v1/scheduler", forward)
    app.on_cleanup.append(forwarding.close)
    follower = HttpServer(app, host="127.0.0.1", port=0)
    await follower.start()
    try:
        async with (
            aiohttp.ClientSession() as session,
            session.post(
                f"http://{follower.address}/api/v1/scheduler", data=body, headers=headers
            ) as response,
        ):
            assert "X-Internal" not in response.headers
            is_json = response.content_type == "application/json"
            text = await response.json() if is_json else await response.text()
            return response.status, text, registry
    finally:
        await follower.stop()
        await leader_server.stop()


def test_the_leader_receives_the_call_with_its_credentials() -> None:
    status, sent, registry = asyncio.run(ask_follower())
    assert (status, sent["body"], sent["Mesos-Stream-Id"]) == (202, "call", "s")
    assert (sent["Authorization"], sent[FORWARDED_BY]) == ("Basic eA==", M1)
    assert "Cookie" not in sent
    name, answered = "trimast_master_calls_forwarded_total", {"result": "answered"}
    assert registry.get_sample_value(name, answered) == 1


@pytest.mark.parametrize(
    ("principal", "behalf"),
    [
        (Principal(IdentityKind.USER, "alice", FULL_ACCESS), "alice"),
        (Principal(IdentityKind.USER, "alice", FULL_ACCESS, has_password=True), ""),
        (Principal(IdentityKind.MASTER, "alice", FULL_ACCESS), ""),
    ],
)
def test_only_a_client_with_a_certificate_is_known_to_the_leader_by_its_name(
    principal: Principal, behalf: str
) -> None:
    _, sent, _ = asyncio.run(ask_follower(principal=principal))
    assert sent[ON_BEHALF_OF] == behalf


def test_a_forwarded_call_is_not_forwarded_again() -> None:
    status, text, _ = asyncio.run(ask_follower(headers={**STREAM, FORWARDED_BY: "m3"}))
    assert (status, text) == (503, "Leadership has changed")


def test_an_unreachable_leader_is_reported() -> None:
    status, text, registry = asyncio.run(ask_follower("127.0.0.1:1"))
    assert (status, "127.0.0.1:1 cannot be reached" in text) == (503, True)
    name, failed = "trimast_master_calls_forwarded_total", {"result": "failed"}
    assert registry.get_sample_value(name, failed) == 1


def test_forwarded_calls_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subject, "IN_PROGRESS_MAX", 0)
    monkeypatch.setattr(subject, "WAITING_MAX", 0)
    assert asyncio.run(ask_follower())[0] == 503


def test_subscriptions_are_limited_and_other_calls_are_not() -> None:
    status, text, _ = asyncio.run(ask_follower(headers={}, frameworks_max=0))
    assert (status, "m1 serves at most 0 frameworks" in text) == (503, True)
    assert asyncio.run(ask_follower(frameworks_max=0))[0] == 202


def test_a_subscription_waits_for_the_next_leader() -> None:
    status, sent, _ = asyncio.run(ask_follower(headers={}, is_electing=True))
    assert (status, sent["body"]) == (202, "call")


@pytest.mark.parametrize(
    ("headers", "body"), [(STREAM, "call"), ({}, "x" * (subject.HELD_BYTES_MAX + 1))]
)
def test_other_requests_do_not_wait(
    monkeypatch: pytest.MonkeyPatch, headers: dict[str, str], body: str
) -> None:
    monkeypatch.setattr(subject, "ELECTION_MAX_S", 3600)
    status, text, _ = asyncio.run(
        ask_follower(headers=headers, body=body, is_electing=True, elects=False)
    )
    assert (status, text) == (503, "No leader elected")


def test_a_client_that_has_gone_is_not_subscribed(monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[str] = []
    monkeypatch.setattr(CallForwarder, "_send", lambda *_: asked.append("the leader"))
    with pytest.raises(aiohttp.ServerDisconnectedError):
        asyncio.run(ask_follower(headers={}, is_electing=True, hangs_up=True))
    assert asked == []


def test_an_abandoned_call_undoes_no_later_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subject, "is_client_connected", lambda _request: False)
    headers = {**STREAM, "Content-Type": "application/json"}
    with pytest.raises(aiohttp.ServerDisconnectedError):
        asyncio.run(ask_follower(headers=headers, body='{"type": "SUPPRESS"}'))
    assert asyncio.run(ask_follower(headers=headers, body='{"type": "TEARDOWN"}'))[0] == 202


def test_a_subscription_does_not_wait_forever(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subject, "ELECTION_MAX_S", 0)
    status, text, _ = asyncio.run(ask_follower("127.0.0.1:1", headers={}))
    assert (status, "cannot be reached" in text) == (503, True)


@pytest.mark.parametrize("kind", ["ACKNOWLEDGE", "DECLINE", "REVIVE", "MESSAGE", "REQUEST"])
def test_a_call_that_is_not_delivered_is_never_accepted(
    monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    headers, body = {**STREAM, "Content-Type": "application/json"}, f'{{"type": "{kind}"}}'
    assert asyncio.run(ask_follower("127.0.0.1:1", headers=headers, body=body))[0] == 503
    monkeypatch.setattr(ForwardedStreams, "knows", lambda *_: True)
    with pytest.raises(aiohttp.ClientConnectionError):
        asyncio.run(ask_follower("127.0.0.1:1", headers=headers, body=body))
    monkeypatch.setattr(subject, "IN_PROGRESS_MAX", 0)
    monkeypatch.setattr(subject, "WAITING_MAX", 0)
    assert asyncio.run(ask_follower(headers=headers, body=body))[0] == 503


LARGE = b"x" * 300_000
"""Larger than what aiohttp reads at a time."""

Story = Callable[[aiohttp.ClientResponse, ForwardedStreams, asyncio.Event], Awaitable[None]]


async def with_a_stream(story: Story) -> None:
    """Run a story with a leader that sends two records and closes the stream on the event."""
    registry = CollectorRegistry()
    streams = ForwardedStreams(Throttle(), registry)
    ended = asyncio.Event()

    async def lead(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse(headers={STREAM_ID: "s", "Content-Type": "text/plain"})
        await response.prepare(request)
        await response.write(b"first")
        await response.write(LARGE)
        await ended.wait()
        return response

    async def follow(request: web.Request) -> web.StreamResponse:
        async with aiohttp.ClientSession() as session:
            answer = await session.get(f"http://{leader.address}/")
            return await streams.forward(request, answer, leader.address)

    servers = []
    for handler in (lead, follow):
        app = new_application()
        app.router.add_get("/", handler)
        servers.append(HttpServer(app, host="127.0.0.1", port=0))
        await servers[-1].start()
    leader, follower = servers
    try:
        async with (
            aiohttp.ClientSession() as session,
            session.get(f"http://{follower.address}/") as answer,
        ):
            assert answer.headers[STREAM_ID] == "s"
            assert await chunk(answer) == b"first"
            assert await chunk(answer) == LARGE
            open_now = registry.get_sample_value("trimast_master_streams_forwarded")
            assert open_now == len(streams) == 1
            await story(answer, streams, ended)
            assert streams.knows("s")
    finally:
        ended.set()
        await follower.stop()
        await leader.stop()
    assert len(streams) == 0


async def chunk(response: aiohttp.ClientResponse) -> bytes:
    parts = b""
    async for part, is_end in response.content.iter_chunks():
        parts += part
        if is_end:
            break
    return parts


def test_the_end_of_a_stream_is_passed_on() -> None:
    async def story(
        response: aiohttp.ClientResponse, _streams: ForwardedStreams, ended: asyncio.Event
    ) -> None:
        ended.set()
        assert await response.read() == b""

    asyncio.run(with_a_stream(story))


def test_a_client_loses_its_connection_when_another_master_leads() -> None:
    async def story(
        response: aiohttp.ClientResponse, streams: ForwardedStreams, _ended: asyncio.Event
    ) -> None:
        await streams.close_other_leaders("10.0.0.9:5050")
        with pytest.raises(aiohttp.ClientPayloadError):
            await response.read()

    asyncio.run(with_a_stream(story))


def test_a_large_call_that_cannot_be_delivered_is_parsed_in_a_thread(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    threads: list[threading.Thread] = []

    def parse_call(*_arguments: object) -> Call:
        threads.append(threading.current_thread())
        return Call(type=Call.TEARDOWN)

    monkeypatch.setattr(subject, "parse_call", parse_call)
    monkeypatch.setattr(ForwardedStreams, "knows", lambda _streams, _stream_id: True)
    status, _, _ = asyncio.run(ask_follower("127.0.0.1:1", body="x" * LARGE_BYTES))
    assert status == 503
    [thread] = threads
    assert thread is not threading.main_thread()
