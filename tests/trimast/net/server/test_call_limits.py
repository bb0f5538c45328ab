"""A client cannot use up the limits that are for all clients."""

import asyncio
from contextlib import ExitStack, suppress

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

from trimast.auth.principal import Principal, acting_for, unrestricted
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.net.server.call_limits import ClientCalls, usable_limit
from trimast.process.fair_slots import NoFreeSlot

ANN = Principal(IdentityKind.USER, "ann", Grant(Level.DEVELOPER))
BEN = Principal(IdentityKind.USER, "ben", Grant(Level.VIEWER))
OPERATOR = Principal(IdentityKind.USER, "root", Grant(Level.OPERATOR))
AGENT = Principal(IdentityKind.AGENT, "S1", None)


def test_calls_are_counted_for_each_client_until_they_finish() -> None:
    calls = ClientCalls(1)
    with calls.counting(ANN):
        with pytest.raises(NoFreeSlot, match=r"ann has reached the limit of open calls \(1\)"):
            calls.counting(ANN).__enter__()
        with calls.counting(BEN):
            pass
    with calls.counting(ANN):
        pass


@pytest.mark.parametrize("principal", [OPERATOR, AGENT, unrestricted("")])
def test_operators_agents_and_local_users_have_no_limit(principal: Principal) -> None:
    calls = ClientCalls(1)
    with calls.counting(principal), calls.counting(principal):
        assert usable_limit(principal, 500) == 500


def test_a_part_is_left_to_operators() -> None:
    assert (usable_limit(ANN, 500), usable_limit(ANN, 1)) == (450, 1)


def test_http_requests_are_counted_until_their_response_is_sent() -> None:
    async def respond(_request: web.Request) -> web.Response:
        with acting_for(BEN):
            other = await calls.middleware(request, lambda _: asyncio.sleep(0, web.Response()))
        refused = await calls.middleware(request, respond)
        assert isinstance(refused, web.Response)
        assert isinstance(other, web.Response)
        return web.Response(text=f"{other.status} {refused.status}")

    calls = ClientCalls(1)
    request = make_mocked_request("GET", "/state")
    with acting_for(ANN):
        outer = asyncio.run(calls.middleware(request, respond))
    assert isinstance(outer, web.Response)
    assert outer.text == "200 429"


def test_two_users_cannot_fill_a_pool() -> None:
    calls = ClientCalls(pool_size=16)
    admitted = []
    with ExitStack() as open_calls:
        for principal in [ANN] * 16 + [BEN] * 16:
            with suppress(NoFreeSlot):
                open_calls.enter_context(calls.counting(principal))
                admitted.append(principal)
    assert admitted == [ANN] * 8 + [BEN] * 4
