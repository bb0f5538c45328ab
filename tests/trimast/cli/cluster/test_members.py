"""`trimast master add`, `remove`, `replace` and `list`."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from threading import Event
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.harness.clients.command import invoke
from tests.harness.clients.fake_api import Received
from tests.harness.clients.fake_master import FakeMaster, run
from trimast.cli.cluster import member_changes
from trimast.net.errors import ErrorCode
from trimast.net.server.http_server import json_error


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


class Members:
    """Serves the membership of a fake master."""

    def __init__(self, master: FakeMaster) -> None:
        self.addresses = {"m1": "a:1/b:2/c:3", "m2": "a:4/b:5/c:6"}
        self.changes_to_lose = 0
        self.lags = {"m2": 12}
        self._master = master
        self._configuration = 1
        master.api.responses |= {
            "GET /v1/masters": self._show,
            "POST /v1/masters/changes": self._change,
            "POST /v1/leader/confirm": {},
        }

    def _show(self, _request: Received) -> dict[str, Any]:
        at = {"raft": "a:1", "grpc": self._master.address, "http": self._master.http}
        members = [{"id": name, "disk_id": "1234567890", **at} for name in self.addresses]
        return {"configuration": self._configuration, "members": members, "learners": self.lags}

    def _change(self, request: Received) -> Any:
        if self.changes_to_lose:
            self.changes_to_lose -= 1
            self._master.api.responses_to_lose = 1
            return {}
        for name in request.body["remove"]:
            if self.addresses.pop(name, None) is None:
                return json_error(409, f"{name} is no member")
        for new in request.body["add"]:
            self.addresses[new["id"]] = f"{new['raft']}/{new['grpc']}/{new['http']}"
        self._configuration += 1
        return self._show(request)


def test_a_new_master_is_added_and_awaited() -> None:
    async def story() -> None:
        async with FakeMaster() as master, new_master() as new:
            members = Members(master)
            result = await invoke("master", "add", f"m4={new}", "--master", master.http)
            assert members.addresses["m4"] == new
        assert result.code == 0
        assert result.out == "the masters are m1, m2, m4 (configuration 2)\n"

    run(story())


def test_a_removed_master_can_be_switched_off_afterwards() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            Members(master)
            result = await invoke("master", "remove", "m2", "--master", master.http)
        assert (result.code, result.err) == (0, "m2 can be shut down\n")

    run(story())


def test_a_master_can_be_replaced_in_one_step() -> None:
    async def story() -> None:
        async with FakeMaster() as master, new_master() as new:
            Members(master)
            result = await invoke(
                "master", "replace", "m2", f"m3={new}", "--json", "--master", master.http
            )
        assert json.loads(result.out) == {"configuration": 2, "members": ["m1", "m3"]}

    run(story())


def test_a_change_is_repeated_after_a_failover() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            members = Members(master)
            members.changes_to_lose = 1
            result = await invoke("master", "remove", "m2", "--master", master.http)
            assert "m2" not in members.addresses
        assert result.code == 0

    run(story())


def test_a_change_that_crashed_all_its_leaders_is_not_sent_again() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            members = Members(master)
            members.changes_to_lose = 3
            members.lags = {}  # After any progress, the command would try another leader.
            result = await invoke("master", "remove", "m2", "--master", master.http)
            assert "m2" in members.addresses
        assert result.code == 1
        assert "m1 failed during this request" in result.err

    run(story())


def test_a_change_that_was_made_is_not_said_to_have_had_no_effect() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            members = Members(master)

            def confirm(_request: Received) -> Any:
                if "m2" in members.addresses:
                    return {}
                return json_error(503, "no master leads", code=ErrorCode.NO_LEADER)

            master.api.responses["POST /v1/leader/confirm"] = confirm
            options = ("--retry-timeout", "1", "--master", master.http)
            result = await invoke("master", "remove", "m2", *options)
        assert "the change was made" in result.err
        assert "no effect" not in result.err

    run(story())


def test_a_refusal_says_why() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            Members(master)
            result = await invoke("master", "remove", "m9", "--master", master.http)
        assert result.code == 1
        assert "m9 is no member" in result.err

    run(story())


@pytest.mark.parametrize("text", ["m4", "m4=a:1", "=a:1/b:2/c:3"])
def test_an_invalid_address_is_refused_before_any_call(text: str) -> None:
    async def story() -> None:
        result = await invoke("master", "add", text, "--master", "127.0.0.1:1")
        assert result.code == 2
        assert "should be ID=RAFT/GRPC/HTTP" in result.err

    run(story())


@pytest.mark.parametrize(("lag", "shown"), [(12, 12), (17_983_316_627_771, None)])
def test_the_list_shows_voting_and_catching_up_masters(lag: int, shown: int | None) -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            Members(master).lags["m2"] = lag
            result = await invoke("master", "list", "--json", "--master", master.http)
        rows = json.loads(result.out)
        assert [(r["id"], r["state"], r["votes"], r["lacks"]) for r in rows] == [
            ("m1", "leading", True, None),
            ("m2", "catching up", False, shown),
        ]

    run(story())


def test_each_new_state_of_a_learner_is_printed_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(member_changes, "PROGRESS_EVERY_S", 0)
    lags, printed, is_done = [None, 17_983_316_627_771, 7, 7], list[str](), Event()

    class Api:
        is_closed = False

        def close(self) -> None:
            self.is_closed = True

        def get(self, _path: str) -> Any:
            if not lags:
                is_done.set()
            return {"learners": {"m4": lags.pop(0)} if lags else {}}

    api: Any = Api()
    member_changes._print_progress(api, printed, is_done)
    assert api.is_closed
    assert printed == [
        "m4 has not been reached yet",
        "m4 is waiting for a snapshot",
        "m4 is 7 log entries behind",
    ]
