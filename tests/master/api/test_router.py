"""The conventions that all routes of the HTTP API share."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any

from aiohttp.test_utils import TestClient, TestServer
from hypothesis import given
from hypothesis import strategies as st

from trimast.master.api.errors import ApiError
from trimast.master.api.openapi.document import ApiDescription
from trimast.master.api.pages import Listing, PageRequest, _select
from trimast.master.api.router import Call, Count, Router, route, routes_of
from trimast.master.registry.state import RegistryState
from trimast.master.server.change_watch import ChangeWatch
from trimast.master.server.operator_requests import OperatorRequests
from trimast.model.access import Verb
from trimast.net.server.http_server import new_application


@dataclass(frozen=True)
class Toy:
    """A toy.

    Attributes:
        name: Its name, which is
            unique.
    """

    name: str


class ToyRoutes:
    def __init__(self) -> None:
        self.names = ["b", "a", "c"]
        self.listed = asyncio.Event()

    @route("GET", "/v1/toys", Verb.VIEW)
    async def list_toys(self, call: Call, *, longer_than: Count = 0) -> Listing[Toy]:
        """List toys.

        Args:
            longer_than: Only toys with longer names.
        """
        self.listed.set()
        return Listing(list(self.names), str, Toy, lambda name: len(name) > longer_than)

    @route("PUT", "/v1/toys/{name}", Verb.RUN, body_bytes_max=100)
    async def rename_toy(self, call: Call, name: str, body: Toy) -> None:
        """Rename a toy."""
        if name not in self.names:
            raise ApiError(404, f"there is no toy {name}")
        self.names[self.names.index(name)] = body.name


@asynccontextmanager
async def served(
    toys: ToyRoutes, *, is_leader: bool = True, has_quorum: bool = True
) -> AsyncIterator[Any]:
    async def is_confirmed() -> bool:
        return is_leader and has_quorum

    status = SimpleNamespace(leader_id=None)
    leader_check: Any = SimpleNamespace(
        leadership=SimpleNamespace(leader=SimpleNamespace(state=None) if is_leader else None),
        directory=SimpleNamespace(masters={}, find=lambda _id: None),
        replicated_log=SimpleNamespace(status=lambda: status, applied_index=0),
        is_confirmed=is_confirmed,
    )
    app = new_application()
    registry = RegistryState()
    changes = ChangeWatch(registry)
    Router(leader_check, registry, OperatorRequests(), changes).mount(app, [toys])
    async with TestClient(TestServer(app)) as client:

        async def send(method: str, path: str, body: Any = None) -> tuple[int, Any, str]:
            response = await client.request(method, path, json=body)
            if method != "GET":
                changes.on_applied()
            return response.status, await response.json(), response.headers.get("Trimast-Index", "")

        yield send


def test_a_listing_is_paged_by_key() -> None:
    async def scenario() -> None:
        async with served(ToyRoutes()) as send:
            first = (await send("GET", "/v1/toys?limit=2"))[1]
            assert first == {"items": [{"name": "a"}, {"name": "b"}], "next": "b"}
            second = (await send("GET", "/v1/toys?limit=2&after=b"))[1]
            assert second == {"items": [{"name": "c"}], "next": None}

    asyncio.run(scenario())


@given(st.sets(st.text("abc", min_size=1, max_size=4)), st.integers(1, 5), st.booleans())
def test_the_pages_of_a_listing_contain_each_record_once(
    names: set[str], limit: int, reverse: bool
) -> None:
    found: list[str] = []
    listing = Listing(list(names), str, Toy)
    while True:
        page = PageRequest(limit, found[-1] if found else "", reverse)
        keys = [key for key, _ in asyncio.run(_select(listing, page))]
        found += keys[:limit]
        if len(keys) <= limit:
            break
    assert found == sorted(names, reverse=reverse)


def test_invalid_requests_have_a_code_and_name_the_parameter() -> None:
    async def scenario() -> None:
        async with served(ToyRoutes()) as send:
            for method, path, body, expected in (
                ("GET", "/v1/toys?longer=1", None, "unknown query parameter 'longer'"),
                ("GET", "/v1/toys?longer_than=-1", None, "longer_than: '-1' is invalid"),
                ("GET", "/v1/toys?limit=1&limit=2", None, "limit: may be given only once"),
                ("PUT", "/v1/toys/a", {"name": 1}, "the body is invalid"),
            ):
                status, error, _ = await send(method, path, body)
                assert (status, error["code"]) == (400, "invalid")
                assert error["error"].startswith(expected)
            assert (await send("PUT", "/v1/toys/z", {"name": "y"}))[1]["code"] == "not_found"

    asyncio.run(scenario())


def test_a_follower_serves_only_stale_reads() -> None:
    async def scenario() -> None:
        async with served(ToyRoutes(), is_leader=False) as send:
            assert (await send("GET", "/v1/toys"))[1]["code"] == "no_leader"
            assert (await send("PUT", "/v1/toys/a", {"name": "d"}))[1]["code"] == "no_leader"
            assert len((await send("GET", "/v1/toys?stale=true"))[1]["items"]) == 3

    asyncio.run(scenario())


def test_a_leader_without_a_quorum_serves_only_stale_reads() -> None:
    async def scenario() -> None:
        async with served(ToyRoutes(), has_quorum=False) as send:
            assert (await send("GET", "/v1/toys"))[1]["code"] == "no_leader"
            assert len((await send("GET", "/v1/toys?stale=true"))[1]["items"]) == 3

    asyncio.run(scenario())


def test_a_route_can_limit_the_size_of_its_body() -> None:
    async def scenario() -> None:
        async with served(ToyRoutes()) as send:
            status, error, _ = await send("PUT", "/v1/toys/a", {"name": "x" * 100})
            assert (status, error["error"]) == (413, "the body has more than 100 bytes")

    asyncio.run(scenario())


def test_a_blocking_query_returns_when_its_response_changes() -> None:
    async def scenario() -> None:
        toys = ToyRoutes()
        async with served(toys) as send:
            _, _, index = await send("GET", "/v1/toys")
            assert (await send("GET", f"/v1/toys?index={index}&wait_ms=0"))[2] == index
            toys.listed.clear()
            blocked = asyncio.create_task(send("GET", f"/v1/toys?index={index}"))
            await toys.listed.wait()
            toys.listed.clear()
            await send("PUT", "/v1/toys/a", {"name": "a"})
            await toys.listed.wait()
            assert not blocked.done()
            await send("PUT", "/v1/toys/a", {"name": "d"})
            _, page, later = await blocked
            assert (page["items"][-1], later != index) == ({"name": "d"}, True)

    asyncio.run(scenario())


def test_the_description_follows_from_the_declaration() -> None:
    description = ApiDescription(routes_of(ToyRoutes))
    listing = description.paths["/v1/toys"]["get"]
    assert (listing["summary"], listing["x-permission"]) == ("List toys.", "view")
    parameters = {each["name"]: each["description"] for each in listing["parameters"]}
    assert [*parameters] == [
        "longer_than",
        "stale",
        "index",
        "wait_ms",
        "limit",
        "after",
        "reverse",
    ]
    assert all(parameters.values())
    assert description.schemas["Toy"]["description"] == "A toy."
    name = description.schemas["Toy"]["properties"]["name"]
    assert name == {"type": "string", "description": "Its name, which is unique."}
