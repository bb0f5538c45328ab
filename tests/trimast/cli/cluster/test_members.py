"""`trimast master add`, `remove`, `replace` and `list`."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.trimast.cli.command import trimast
from tests.trimast.framework.fake_master import FakeMaster, run


@asynccontextmanager
async def new_master() -> AsyncIterator[str]:
    """Yield the addresses of a master that is ready at the second probe, and require that probe."""
    statuses = [200, 503]

    async def ready(_request: web.Request) -> web.Response:
        return web.json_response({}, status=statuses.pop())

    app = web.Application()
    app.router.add_get("/ready", ready)
    async with TestServer(app) as server:
        yield f"10.0.0.4:5053/10.0.0.4:5052/127.0.0.1:{server.port}"
    assert not statuses


def test_progress_is_shown_while_a_master_is_added() -> None:
    async def story() -> None:
        async with FakeMaster() as master, new_master() as new:
            result = await trimast("master", "add", f"m4={new}", "--master", master.address)
            assert master.cluster.members["m4"] == new
        assert result.code == 0
        assert result.out == "the masters are m1, m2, m4 (configuration 2)\n"
        assert "m4 is 7 entries behind" in result.err

    run(story())


def test_a_removed_master_can_be_switched_off_afterwards() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            result = await trimast("master", "remove", "m2", "--master", master.address)
        assert (result.code, result.err) == (0, "m2 can be shut down\n")

    run(story())


def test_a_master_can_be_replaced_in_one_step() -> None:
    async def story() -> None:
        async with FakeMaster() as master, new_master() as new:
            result = await trimast(
                "master", "replace", "m2", f"m3={new}", "--json", "--master", master.address
            )
        assert json.loads(result.out) == {"configuration": 2, "members": ["m1", "m3"]}

    run(story())


def test_a_change_is_repeated_after_a_failover() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            master.cluster.changes_to_lose = 1
            result = await trimast("master", "remove", "m2", "--master", master.address)
            assert "m2" not in master.cluster.members
        assert result.code == 0
        assert result.err.count("retrying: leadership was lost meanwhile") == 1

    run(story())


def test_a_change_that_ended_two_leaders_is_not_sent_to_a_third() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            master.cluster.changes_to_lose = 2
            result = await trimast("master", "remove", "m2", "--master", master.address)
            assert "m2" in master.cluster.members
        assert result.code == 1
        assert "2 leaders failed during this request" in result.err

    run(story())


def test_a_refusal_says_why() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            result = await trimast("master", "remove", "m9", "--master", master.address)
        assert result.code == 1
        assert "m9 is no member" in result.err

    run(story())


@pytest.mark.parametrize("text", ["m4", "m4=a:1", "=a:1/b:2/c:3"])
def test_an_invalid_address_is_refused_before_any_call(text: str) -> None:
    async def story() -> None:
        result = await trimast("master", "add", text, "--master", "127.0.0.1:1")
        assert result.code == 2
        assert "should be ID=RAFT/GRPC/HTTP" in result.err

    run(story())


def test_the_list_shows_voting_and_catching_up_masters() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            result = await trimast("master", "list", "--json", "--master", master.address)
        rows = json.loads(result.out)
        assert [(r["id"], r["state"], r["votes"], r["lacks"]) for r in rows] == [
            ("m1", "leading", True, None),
            ("m2", "catching up", False, 12),
        ]

    run(story())
