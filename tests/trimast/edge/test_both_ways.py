"""The end of one direction ends the other."""

import asyncio

import pytest

from trimast.edge.both_ways import run_until_first_done


async def fail() -> None:
    raise OSError("gone")


async def wait_for_ever(ended: list[str]) -> None:
    try:
        await asyncio.Event().wait()
    finally:
        ended.append("cancelled")


def test_the_other_direction_is_cancelled() -> None:
    ended: list[str] = []
    asyncio.run(run_until_first_done(wait_for_ever(ended), fail()))
    assert ended == ["cancelled"]


def test_both_directions_end_with_their_caller() -> None:
    ended: list[str] = []

    async def main() -> None:
        async with asyncio.timeout(0.01):
            await run_until_first_done(wait_for_ever(ended), wait_for_ever(ended))

    with pytest.raises(TimeoutError):
        asyncio.run(main())
    assert ended == ["cancelled"] * 2
