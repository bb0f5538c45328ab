"""Users share the threads that parse large requests."""

import asyncio
import threading

import pytest

from trimast.auth.principal import Principal, acting_for, current_principal, unrestricted
from trimast.model.identity import IdentityKind
from trimast.net.server.large_input import LARGE_BYTES, read_input


def test_one_user_cannot_occupy_all_threads() -> None:
    finish = threading.Event()

    async def compete() -> None:
        with acting_for(unrestricted("user-b")):
            slow = [asyncio.create_task(read_input(LARGE_BYTES, finish.wait)) for _ in range(100)]
        await asyncio.sleep(0)
        try:
            with acting_for(unrestricted("user-a")):
                assert await asyncio.wait_for(read_input(LARGE_BYTES, int, "7"), 20) == 7
        finally:
            finish.set()
            await asyncio.gather(*slow)

    asyncio.run(compete())


@pytest.mark.parametrize("size_bytes", [LARGE_BYTES - 1, LARGE_BYTES])
def test_input_of_any_size_is_read_with_the_permissions_of_its_sender(size_bytes: int) -> None:
    sender = Principal(IdentityKind.USER, "user-b", grant=None)
    with acting_for(sender):
        assert asyncio.run(read_input(size_bytes, current_principal)) == sender
