"""Parses large input in a thread, so that heartbeats and other clients do not wait for it.

A few megabytes take up to half a second, and a leader that is unresponsive for that long loses its
leadership. Python switches threads every 5 ms.
"""

from collections.abc import Callable
from typing import Final

from google.protobuf.message import Message

from trimast.auth.principal import current_user
from trimast.process.fair_threads import FairThreads

LARGE_BYTES: Final = 64 * 1024
_THREADS: Final = FairThreads("parse", 2, current_user=current_user)


def size_of(message: Message) -> int:
    """Return the size in bytes. Unlike `ByteSize`, this accepts missing required fields."""
    return len(message.SerializePartialToString())


async def read_input[**Arguments, Value](
    size_bytes: int,
    read: Callable[Arguments, Value],
    *arguments: Arguments.args,
    **named: Arguments.kwargs,
) -> Value:
    """Call `read`, in a thread if the input is large.

    `read` must not use anything that the event loop changes.
    """
    if size_bytes < LARGE_BYTES:
        return read(*arguments, **named)
    return await _THREADS.run(read, *arguments, **named)
