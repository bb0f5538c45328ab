"""The leader cannot be reached from this machine, but from other masters."""

import asyncio
import socket
import time
from typing import Any

import pytest

from tests.harness.clients.command import invoke, trimast
from tests.harness.clients.fake_master import FakeMaster, run
from trimast.net.client.api_client import RESPONSE_MIN_S, ApiClient
from trimast.net.errors import NO_EFFECT

NOWHERE = "127.0.0.1:1"
FOLLOWED = f"the leader at {NOWHERE} cannot be reached from here, although m2 follows it"


def out_of_reach() -> FakeMaster:
    leader = FakeMaster("m1")
    leader.address = leader.http = NOWHERE
    return leader


def test_a_follower_serves_listings_from_its_replica(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("trimast.net.client.api_client.ELECTION_MAX_S", 0.1)

    async def story() -> None:
        async with FakeMaster("m2", leads=False) as two:
            two.peers = [out_of_reach()]
            two.api.responses["GET /v1/frameworks"] = []
            result = await invoke("frameworks", "--master", two.http, "--json")
        assert (result.code, result.document) == (0, [])
        assert result.err == (
            f"trimast: the leader at {NOWHERE} cannot be reached from here, although m2 follows "
            "it; showing the state of m2\n"
        )

    run(story())


@pytest.mark.parametrize(
    ("command", "problem"),
    [(["transfer-leader"], FOLLOWED), (["run", "--", "true"], FOLLOWED)],
    ids=["transfer-leader", "run"],
)
def test_other_commands_say_where_they_searched_for_the_leader(
    command: list[str], problem: str
) -> None:
    async def story() -> None:
        async with FakeMaster("m2", leads=False) as two, FakeMaster("m3", leads=False) as three:
            two.peers, three.peers = [out_of_reach(), three], [out_of_reach(), two]
            name, *tail = command
            options = ("--master", two.http, "--timeout", "1")
            result = await trimast(name, *options, *tail)
        # Either follower may respond first.
        assert (result.code, result.err.replace("m3", "m2")) == (
            3,
            f"trimast: {problem}; {NO_EFFECT}; for the cause, see: trimast status\n",
        )

    run(story())


def test_backups_and_drills_are_sent_to_a_follower() -> None:
    async def story() -> None:
        async with FakeMaster("m2", leads=False) as two:
            two.peers = [out_of_reach()]
            api = ApiClient([two.http], 0)
            assert await asyncio.to_thread(api.find_route_to_leader) == two.http

    run(story())


def test_a_leader_whose_name_resolves_late_is_still_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    look_up = socket.getaddrinfo

    async def story() -> None:
        async with FakeMaster("m1") as one, FakeMaster("m2", leads=False) as two:

            def look_up_slowly(host: bytes, port: int, *options: int) -> Any:
                if one.http.endswith(f":{port}"):
                    time.sleep(RESPONSE_MIN_S)
                return look_up(host, port, *options)

            two.peers = [one]
            one.api.responses["GET /v1/frameworks"] = []
            monkeypatch.setattr(socket, "getaddrinfo", look_up_slowly)
            with ApiClient([two.http], 0) as api:
                await asyncio.to_thread(api.get, "/v1/frameworks")
            assert [request.route for request in one.api.received] == ["GET /v1/frameworks"]

    run(story())
