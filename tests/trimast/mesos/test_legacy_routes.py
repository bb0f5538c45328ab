"""Endpoints before the v1 API: paths, refusals, and large listings."""

import asyncio
import gzip
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

from tests.harness.agent.http_routes import giving_way, showing
from trimast.agent.config import AgentConfig
from trimast.agent.server.routes import SECRET_SETTINGS
from trimast.master.config import MasterConfig
from trimast.mesos.calls import Refusal
from trimast.mesos.facts import AGENT
from trimast.mesos.json_pieces import json_pieces
from trimast.mesos.legacy_routes import (
    COMPRESSED_FROM_BYTES,
    add_endpoint,
    flags_of,
    json_response,
    listing_response,
    text_response,
)

ROWS = 50


def test_other_work_runs_between_the_rows_of_a_listing() -> None:
    async def story() -> tuple[int, list[str]]:
        happened: list[str] = []
        loop = asyncio.get_running_loop()

        def row(number: int) -> int:
            happened.append("row")
            loop.call_soon(happened.append, "other")
            return number

        request = make_mocked_request("GET", "/rows")
        response = await listing_response(
            request, giving_way(), "rows", lambda: json_pieces(map(row, range(ROWS)))
        )
        assert isinstance(response, web.Response)
        assert response.body == str(list(range(ROWS))).replace(" ", "").encode()
        return response.status, happened

    assert asyncio.run(story()) == (200, ["row", "other"] * ROWS)


async def _page(request: web.Request) -> web.StreamResponse:
    return await json_response(request, {"a": ["\u2028"]}, {"X-More": "yes"})


@pytest.mark.parametrize("path", ["/page", "/page.json", "/slave(1)/page", "/page/more"])
def test_a_page_has_aliases_and_its_errors_are_plain_text(path: str) -> None:
    async def get_text(query: str) -> tuple[int, str, str | None]:
        async with (
            showing(lambda app: add_endpoint(app, AGENT, "/page", _page)) as get,
            get(path + query) as response,
        ):
            return response.status, await response.text(), response.headers.get("X-More")

    assert asyncio.run(get_text("")) == (200, '{"a":["\\u2028"]}', "yes")
    assert asyncio.run(get_text("?jsonp=f")) == (200, 'f({"a":["\\u2028"]});', "yes")
    refused = (400, "jsonp must be the name of a function", None)
    assert asyncio.run(get_text("?jsonp=a%20b")) == refused


LARGE = b"[" + b" " * COMPRESSED_FROM_BYTES + b"]"


def response_to(path: str, body: bytes, **headers: str) -> tuple[bytes, dict[str, str]]:
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    response = asyncio.run(text_response(make_mocked_request("GET", path, named), body))
    assert isinstance(response, web.Response)
    assert isinstance(response.body, bytes)
    return response.body, dict(response.headers)


def test_json_has_its_content_type_without_a_charset() -> None:
    assert response_to("/state", b"{}") == (b"{}", {"Content-Type": "application/json"})


def test_jsonp_calls_a_function() -> None:
    body, headers = response_to("/state?jsonp=jQuery.cb_1", b"{}")
    assert (body, headers["Content-Type"]) == (b"jQuery.cb_1({});", "text/javascript")
    for name in ("alert(1)//", "", "a b", "x" * 200):
        with pytest.raises(Refusal, match="jsonp"):
            response_to(f"/state?jsonp={name}", b"{}")


@pytest.mark.parametrize("accept", ["gzip", "deflate, GZIP;q=0.5, br"])
def test_large_responses_are_compressed_on_request(accept: str) -> None:
    body, headers = response_to("/state", LARGE, Accept_Encoding=accept)
    assert headers["Content-Encoding"] == "gzip"
    assert gzip.decompress(body) == LARGE
    huge = LARGE * 50
    assert gzip.decompress(response_to("/state", huge, Accept_Encoding=accept)[0]) == huge


@pytest.mark.parametrize("accept", ["", "identity", "gzip;q=0", "br, deflate"])
def test_responses_are_compressed_only_on_request(accept: str) -> None:
    body, headers = response_to("/state", LARGE, Accept_Encoding=accept)
    assert (body, "Content-Encoding" in headers) == (LARGE, False)


def test_small_responses_are_not_compressed() -> None:
    body, headers = response_to("/state", b"{}", Accept_Encoding="gzip")
    assert (body, "Content-Encoding" in headers) == (b"{}", False)


def test_every_setting_is_shown_as_text() -> None:
    peers = ("m1=h:1/h:2/h:3", "m2=h:4/h:5/h:6")
    flags = flags_of(MasterConfig(data_dir=Path("/data"), peers=peers))
    assert (flags["data_dir"], flags["http_port"]) == ("/data", "5050")
    assert flags["peers"] == ",".join(peers)
    assert (flags["log_json"], flags["identity"]) == ("false", "")
    assert all(isinstance(text, str) for text in flags.values())


def test_an_agent_hides_the_settings_that_may_contain_secrets() -> None:
    config = AgentConfig(
        masters=("a:1", "b:2"),
        work_dir=Path("w"),
        identity=Path("identity"),
        join="hunter2@m1:5050",
        package_index="https://agent:hunter2@index.example/simple",
        podman_args="--url ssh://agent:hunter2@localhost",
        podman_run_args="--env PASSWORD=hunter2",
    )
    flags = flags_of(config, SECRET_SETTINGS)
    assert [name for name, value in flags.items() if "hunter2" in value] == []
    assert flags["executor_token"] == "true"
