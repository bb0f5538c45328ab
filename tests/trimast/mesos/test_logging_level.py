"""Clients of Mesos change the logging level for a while."""

import asyncio
import logging

import pytest
from aiohttp.test_utils import make_mocked_request

from trimast.auth.principal import ANYBODY, acting_for
from trimast.mesos.calls import Refusal
from trimast.mesos.logging_level import LoggingLevel, toggle
from trimast.process.logs import set_up_logs


def test_afterwards_the_level_is_the_usual_one() -> None:
    set_up_logs("warning", as_json=False)

    async def story() -> None:
        level = LoggingLevel()
        with acting_for(ANYBODY):
            level.change(2, 60.0)
            level.change(1, 0.0)
        assert (level.level, logging.getLogger().level) == (1, logging.DEBUG)
        is_over = asyncio.Event()
        asyncio.get_running_loop().call_later(0.0, is_over.set)
        await is_over.wait()
        assert (level.level, logging.getLogger().level) == (0, logging.WARNING)

    asyncio.run(story())


@pytest.mark.parametrize(
    ("query", "why"),
    [
        ("level=1", "duration=value"),
        ("duration=5mins", "level=value"),
        ("level=x&duration=5mins", "Failed to convert 'x' to number"),
        ("level=-1&duration=5mins", "Invalid level '-1'"),
        ("level=1&duration=5", "like 5mins"),
    ],
)
def test_invalid_requests_are_explained(query: str, why: str) -> None:
    with pytest.raises(Refusal, match=why):
        asyncio.run(toggle(make_mocked_request("GET", f"/logging/toggle?{query}")))
