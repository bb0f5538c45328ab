"""Endpoints before the v1 API: paths, refusals, and large listings."""

import asyncio

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

from tests.agent.edge.pages import giving_way, showing
from trimast.edge.mesos.endpoints import add_endpoint, json_response, listing_response
from trimast.edge.mesos.facts import AGENT
from trimast.edge.mesos.json_pieces import json_pieces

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
        answer = await listing_response(
            request, giving_way(), "rows", lambda: json_pieces(map(row, range(ROWS)))
        )
        assert isinstance(answer, web.Response)
        assert answer.body == str(list(range(ROWS))).replace(" ", "").encode()
        return answer.status, happened

    assert asyncio.run(story()) == (200, ["row", "other"] * ROWS)


async def _page(request: web.Request) -> web.StreamResponse:
    return await json_response(request, {"a": ["\u2028"]}, {"X-More": "yes"})


@pytest.mark.parametrize("path", ["/page", "/page.json", "/slave(1)/page", "/page/more"])
def test_a_page_has_aliases_and_its_errors_are_plain_text(path: str) -> None:
    async def get_text(query: str) -> tuple[int, str, str | None]:
        async with (
            showing(lambda app: add_endpoint(app, AGENT, "/page", _page)) as get,
            get(path + query) as answer,
        ):
            return answer.status, await answer.text(), answer.headers.get("X-More")

    assert asyncio.run(get_text("")) == (200, '{"a":["\\u2028"]}', "yes")
    assert asyncio.run(get_text("?jsonp=f")) == (200, 'f({"a":["\\u2028"]});', "yes")
    refused = (400, "jsonp must be the name of a function", None)
    assert asyncio.run(get_text("?jsonp=a%20b")) == refused
