"""Detects pauses of the whole machine, which make figures worthless."""

import asyncio
import time
from typing import Final

_PERIOD_S: Final = 0.05


class Stalls:
    """A detector of pauses of the whole machine.

    Attributes:
        longest_s: largest delay of a timer in this process since `begin`. The process does almost
            nothing, so a delay means that all cores were busy or the machine was paused.
    """

    def __init__(self) -> None:
        self.longest_s = 0.0

    def begin(self) -> None:
        self.longest_s = 0.0

    async def watch(self) -> None:
        while True:
            due_s = time.monotonic() + _PERIOD_S
            await asyncio.sleep(_PERIOD_S)
            self.longest_s = max(self.longest_s, time.monotonic() - due_s)
