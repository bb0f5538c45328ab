"""Polls for changes that cause no event."""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress

WAIT_MAX_S = 20.0


async def until(is_true: Callable[[], bool], *, within_s: float = WAIT_MAX_S) -> None:
    """Let the event loop run until the condition holds, or raise TimeoutError."""
    async with asyncio.timeout(within_s):
        while not is_true():  # noqa: ASYNC110 (there is no asyncio.Event to wait for)
            await asyncio.sleep(0.001)


def eventually(
    is_true: Callable[[], bool],
    within_s: float = 60.0,
    *,
    every_s: float = 0.05,
    retry_on: tuple[type[Exception], ...] = (),
) -> bool:
    """Block until the condition holds, and return whether it did so in time.

    Args:
        retry_on: The exceptions which mean that the condition does not hold yet.
    """
    end_s = time.monotonic() + within_s
    while True:
        with suppress(*retry_on):
            if is_true():
                return True
        if time.monotonic() >= end_s:
            return False
        time.sleep(every_s)
