"""Web pages of other sites cannot use a browser to reach a server."""

import asyncio
import json
import socket
import threading

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

from trimast.net.server.origin_checks import (
    NO_JSONP,
    OTHER_NAME,
    OTHER_SITE,
    CrossSiteGuard,
    HostNames,
    is_cross_site,
)

HERE = {"Host": "10.0.0.1:5050"}
FROM_A_SCRIPT = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "no-cors"}


def refusal_of(path: str, headers: dict[str, str], method: str = "GET") -> str | None:
    """The text with which a server beyond loopback refuses this request; None if it does not."""

    async def handler(_request: web.Request) -> web.Response:
        return web.Response()

    guard = CrossSiteGuard(HostNames("10.0.0.1"), ["http://old.example:5050"])
    request = make_mocked_request(method, path, {**HERE, **headers})
    response = asyncio.run(guard.middleware(request, handler))
    assert isinstance(response, web.Response)
    if response.text is None:
        return None
    assert response.status == 403
    return str(json.loads(response.text)["error"])


@pytest.mark.parametrize(
    ("method", "headers", "is_other"),
    [
        ("POST", {}, False),
        ("POST", {"Origin": "http://10.0.0.1:5050"}, False),
        ("POST", {"Origin": "http://evil.example"}, True),
        ("POST", {"Origin": "http://10.0.0.1:5051"}, True),
        ("POST", {"Origin": "http://["}, True),
        ("POST", {"Origin": "null"}, True),
        ("GET", {"Sec-Fetch-Site": "same-origin"}, False),
        ("GET", {"Sec-Fetch-Site": "none", "Sec-Fetch-Mode": "navigate"}, False),
        ("GET", {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"}, False),
        ("POST", {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"}, True),
        ("GET", FROM_A_SCRIPT, True),
    ],
)
def test_requests_of_foreign_pages_are_recognised_by_their_headers(
    method: str, headers: dict[str, str], is_other: bool
) -> None:
    assert is_cross_site(method, {**HERE, **headers}) is is_other
    assert refusal_of("/state", headers, method) == (OTHER_SITE if is_other else None)


def test_foreign_host_names_are_refused() -> None:
    rebound = {"Host": "evil.example:5050", "Origin": "http://evil.example:5050"}
    assert refusal_of("/state", rebound) == OTHER_NAME
    assert refusal_of("/state", {**rebound, "Sec-Fetch-Site": "same-origin"}) == OTHER_NAME


@pytest.mark.parametrize(
    ("headers", "is_allowed"),
    [
        ({}, False),
        ({"Referer": "http://old.example:5050/#/agents"}, True),
        ({"Referer": "http://old.example:5050/", **FROM_A_SCRIPT}, True),
        ({"Origin": "http://old.example:5050", "Referer": "http://evil.example/"}, True),
        ({"Referer": "http://old.example:5051/"}, False),
        ({"Referer": "http://evil.example/http://old.example:5050/"}, False),
        ({"Referer": "http://old.example:5050@evil.example/"}, False),
        ({"Referer": "http://old.example:5050/", "Host": "evil.example"}, False),
    ],
)
def test_jsonp_is_only_for_the_origins_in_the_settings(
    headers: dict[str, str], is_allowed: bool
) -> None:
    assert (refusal_of("/state?jsonp=f", headers) is None) is is_allowed
    assert refusal_of("/state?%6Asonp=f", headers, "POST") in {NO_JSONP, OTHER_NAME}


@pytest.mark.parametrize("listens_on", ["127.0.0.1", "10.0.0.1", "0.0.0.0"])
@pytest.mark.parametrize(
    ("host", "is_own"),
    [
        ("127.0.0.1:5050", True),
        ("10.0.0.1:5050", True),
        ("[fd00::1]:5050", True),
        ("localhost:5050", True),
        ("m1.localhost", True),
        ("master:5050", True),
        ("", True),
        ("named.example:5050", True),
        ("NAMED.example.", True),
        ("known.example", True),
        ("evil.example:5050", False),
        ("localhost.evil.example", False),
        ("named.example.evil.example", False),
        ("10.0.0.1.evil.example", False),
        ("[", False),
    ],
)
def test_names_of_other_sites_are_recognised(listens_on: str, host: str, is_own: bool) -> None:
    names = HostNames(listens_on, ["Named.Example"], known=lambda: ["known.example"])
    assert names.include(host) is is_own


def test_a_server_beyond_loopback_knows_the_full_name_of_its_machine(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    class AtOnce:
        def __init__(self, *, target: object, name: str, daemon: bool) -> None:
            assert callable(target)
            self.start = target

    monkeypatch.setattr(socket, "getfqdn", lambda: "Worker1.Corp.Example")
    monkeypatch.setattr(threading, "Thread", AtOnce)
    for listens_on, is_own in (("0.0.0.0", True), ("127.0.0.1", False)):
        names = HostNames(listens_on)
        names.look_up()
        assert names.include("worker1.corp.example:5051") is is_own


@pytest.mark.parametrize("path", ["/logging/toggle", "/master/logging/toggle.json"])
def test_a_link_on_another_site_cannot_change_the_log_level(path: str) -> None:
    change = f"{path}?level=1&duration=1mins"
    link = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"}
    assert refusal_of(change, link) == OTHER_SITE
    assert refusal_of(change, {"User-Agent": "Mozilla/5.0"}) == OTHER_SITE
    assert refusal_of(change, {"User-Agent": "curl/8"}) is None
    assert refusal_of(path, link) is None
