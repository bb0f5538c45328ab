"""Sends figures of a simulating process to the benchmark: one JSON object per line."""

import asyncio
import json
import sys
from collections.abc import Callable
from typing import Any, Final

_EVERY_S: Final = 0.05


async def publish(
    figures: Callable[[], dict[str, Any]],
    obey: Callable[[dict[str, Any]], None] = lambda command: None,
) -> None:
    """Print `figures()` after each change, and obey the commands on stdin until it is closed."""
    loop = asyncio.get_running_loop()

    def read_commands() -> None:
        for line in sys.stdin:
            loop.call_soon_threadsafe(obey, json.loads(line))

    ended = loop.run_in_executor(None, read_commands)
    former = ""
    while not ended.done():
        text = json.dumps(figures())
        if text != former:
            print(text, flush=True)
            former = text
        await asyncio.wait([ended], timeout=_EVERY_S)
