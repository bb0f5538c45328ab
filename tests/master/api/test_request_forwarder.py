"""Followers forward requests once, and tell lost responses from requests that never arrived."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from tests.harness.master.fake_leadership import M1, M2, Leadership, Log
from trimast.auth.allowed_users import name_of
from trimast.auth.principal import acting_for, unrestricted
from trimast.master.api import forwarder
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.peers import MasterAddress, PeerDirectory
from trimast.net.errors import DO_NOT_FORWARD, FORWARD_HEADER
from trimast.net.server.http_guard import CLIENT_CERTIFICATE, ON_BEHALF_OF
from trimast.replication.membership import BLANK


class Masters:
    """A follower, and a leader that fails in the way that the path names."""

    def __init__(self) -> None:
        self.user = name_of(os.geteuid())
        self.received: list[web.BaseRequest] = []
        self.has_just_resumed = False
        self._log = Log(M2)

    async def _lead(self, request: web.BaseRequest) -> web.StreamResponse:
        self.received.append(request)
        body = await request.read()
        assert request.transport is not None
        match request.path:
            case "/deposed":
                return web.Response(status=307, headers={"Location": "/"})
            case "/frozen":
                self._log.leader_id = None
                await asyncio.Event().wait()
            case "/crashed":
                request.transport.abort()
            case "/truncated":
                stream = web.StreamResponse()
                await stream.prepare(request)
                await stream.write(body)
                request.transport.close()
                return stream
            case _:
                pass
        return web.Response(status=409, body=body)

    @asynccontextmanager
    async def send(
        self, path: str, headers: dict[str, str]
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        async def follow(request: Any) -> web.StreamResponse:
            addresses = {
                M1: MasterAddress("", "", ""),
                M2: MasterAddress("", "", f"127.0.0.1:{leader.port}"),
            }
            stand_ins: Any = (Leadership(None), self._log)
            check = LeaderCheck(
                stand_ins[0], PeerDirectory(M1, addresses, lambda: BLANK), stand_ins[1]
            )
            if path == "/down":
                await leader.close()
            with acting_for(unrestricted(self.user)):
                return await forwarder.RequestForwarder(
                    check, lambda: self.has_just_resumed
                ).respond(request, b"body", is_read=False)

        async with (
            RawTestServer(self._lead) as leader,
            RawTestServer(follow) as follower,
            aiohttp.request(
                "PUT", follower.make_url(path), headers=headers, allow_redirects=False
            ) as response,
        ):
            yield response

    def ask(self, path: str, headers: dict[str, str]) -> tuple[int, str]:
        async def exchange() -> tuple[int, str]:
            async with self.send(path, headers) as response:
                return response.status, await response.text()

        return asyncio.run(exchange())


def test_a_request_is_forwarded_without_the_identity_that_it_claims() -> None:
    masters = Masters()
    assert masters.ask("/?a=b", {ON_BEHALF_OF: "admin", CLIENT_CERTIFICATE: "00"}) == (409, "body")
    [request] = masters.received
    assert request.query_string == "a=b"
    assert request.headers[FORWARD_HEADER] == "no"
    assert request.headers[ON_BEHALF_OF] == ""
    assert CLIENT_CERTIFICATE not in request.headers


@pytest.mark.parametrize(
    ("path", "code"),
    [
        ("/down", "no_leader"),
        ("/deposed", "no_leader"),
        ("/crashed", "outcome_unknown"),
        ("/frozen", "outcome_unknown"),
    ],
)
def test_a_failure_says_whether_the_request_may_have_had_an_effect(
    path: str, code: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(forwarder, "LEADER_POLL_S", 0.02)
    monkeypatch.setattr(forwarder, "DEPOSED_GRACE_S", 0.4)
    masters = Masters()
    status, text = masters.ask(path, {})
    assert status == 503
    assert code in text
    assert len(masters.received) <= 1


def test_a_truncated_stream_does_not_look_complete() -> None:
    with pytest.raises(aiohttp.ClientError):
        Masters().ask("/truncated", {})


def test_a_forwarded_request_is_not_forwarded_again() -> None:
    assert Masters().ask("/", DO_NOT_FORWARD) == (307, "")


def test_another_unix_user_does_not_become_the_owner_of_the_cluster() -> None:
    masters = Masters()
    masters.user = "another-user"
    assert masters.ask("/", {}) == (307, "")


def test_a_change_that_may_have_waited_through_a_pause_is_not_forwarded() -> None:
    masters = Masters()
    masters.has_just_resumed = True
    status, text = masters.ask("/", {})
    assert (status, masters.received) == (503, [])
    assert '"no_leader"' in text
