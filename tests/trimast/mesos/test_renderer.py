"""Large listings are rendered in slices, and shared by concurrent requests."""

import asyncio
from collections.abc import Iterator
from itertools import count

import pytest
from prometheus_client import CollectorRegistry

from trimast.mesos.calls import Refusal
from trimast.mesos.renderer import WAITING_MAX, Renderer, join_pieces


def test_pieces_are_joined() -> None:
    assert asyncio.run(join_pieces(iter([b"a", b"", b"b"]))) == b"ab"


def test_other_work_runs_between_slices() -> None:
    async def story() -> list[str]:
        happened: list[str] = []
        loop = asyncio.get_running_loop()

        def pieces() -> Iterator[bytes]:
            for number in range(3):
                happened.append(f"piece {number}")
                loop.call_soon(happened.append, f"other {number}")
                yield b"x"

        assert await join_pieces(pieces(), slice_s=0.0, rest_s=0.0) == b"xxx"
        return happened

    assert asyncio.run(story()) == [f"{who} {n}" for n in range(3) for who in ("piece", "other")]


def test_fast_pieces_are_rendered_in_one_iteration() -> None:
    async def story() -> list[str]:
        happened: list[str] = []
        asyncio.get_running_loop().call_soon(happened.append, "other")
        assert await join_pieces(iter([b"x"] * 3), slice_s=60.0) == b"xxx"
        return list(happened)

    assert asyncio.run(story()) == []


def test_concurrent_requests_share_a_listing_and_later_ones_get_a_new_one() -> None:
    async def story() -> list[bytes]:
        renderer, numbers = Renderer(CollectorRegistry(), "master"), count()

        def begin() -> Iterator[bytes]:
            yield str(next(numbers)).encode()

        at_once = await asyncio.gather(*(renderer.render("a", begin) for _ in range(3)))
        return [*at_once, await renderer.render("a", begin)]

    assert asyncio.run(story()) == [b"0", b"0", b"0", b"1"]


def test_all_clients_receive_the_error_of_a_shared_listing() -> None:
    async def story() -> None:
        renderer = Renderer(CollectorRegistry(), "master")

        def begin() -> Iterator[bytes]:
            raise Refusal(503, "gone")

        results = await asyncio.gather(
            renderer.render("a", begin), renderer.render("a", begin), return_exceptions=True
        )
        assert [str(result) for result in results] == ["gone", "gone"]

    asyncio.run(story())


def test_too_many_different_listings_at_once_are_refused() -> None:
    async def story() -> None:
        renderer = Renderer(CollectorRegistry(), "master")
        asked = [
            asyncio.create_task(renderer.render(number, lambda: iter([b"x"])))
            for number in range(WAITING_MAX)
        ]
        await asyncio.sleep(0)
        with pytest.raises(Refusal, match="Too many") as refusal:
            await renderer.render("one more", lambda: iter([b"x"]))
        assert refusal.value.status == 503
        assert set(await asyncio.gather(*asked)) == {b"x"}

    asyncio.run(story())
