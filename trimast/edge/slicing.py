"""Splits long work into short slices, so that it does not block the event loop."""

import asyncio
from time import perf_counter
from typing import Final

SLICE_S: Final = 0.002
REST_S: Final = 0.0005
"""The pause after each slice.

One event loop iteration is not enough: the thread that syncs the log needs the interpreter lock
several times per commit, and would wait up to 5 ms each time.
"""


class Slice:
    """A slice begins when it is created."""

    def __init__(self, slice_s: float = SLICE_S) -> None:
        self._end_s = perf_counter() + slice_s

    @property
    def is_over(self) -> bool:
        return perf_counter() >= self._end_s


async def rest(rest_s: float = REST_S) -> None:
    await asyncio.sleep(rest_s)
