"""Polls for changes that cause no event."""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress

WAIT_MAX_S = 20.0
PAUSE_MIN_S = 0.05
PAUSE_MAX_S = 1.0


async def until(is_true: Callable[[], bool], *, within_s: float = WAIT_MAX_S) -> None:
    """Let the event loop run until the condition holds, or raise TimeoutError."""
    async with asyncio.timeout(within_s):
        while not is_true():  # noqa: ASYNC110 (there is no asyncio.Event to wait for)
            await asyncio.sleep(0.001)


def eventually(
    is_true: Callable[[], bool],
    within_s: float = 60.0,
    *,
    every_s: float | None = None,
    retry_on: tuple[type[Exception], ...] = (),
) -> bool:
    """Block until the condition holds, and return whether it did so in time.

    Args:
        every_s: The pause between checks. By default it grows for a check that is expensive, such
            as a command, which would otherwise take a core from the processes that it waits for.
        retry_on: The exceptions which mean that the condition does not hold yet.
    """
    began_s = time.monotonic()
    while True:
        checked_s = time.monotonic()
        with suppress(*retry_on):
            if is_true():
                return True
        now_s = time.monotonic()
        if now_s - began_s >= within_s:
            return False
        pause_s = min(10 * (now_s - checked_s), (now_s - began_s) / 3, PAUSE_MAX_S)
        time.sleep(max(pause_s, PAUSE_MIN_S) if every_s is None else every_s)
