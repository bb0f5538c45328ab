"""Aborts gRPC calls with an error message that the client can receive."""

from typing import Any, Final, NoReturn

import grpc
import grpc.aio

TEXT_CHARS_MAX: Final = 1_000
"""gRPC sends the message in a header of at most 8 KiB. A longer message causes a different
error.
"""


async def abort(
    context: grpc.aio.ServicerContext[Any, Any],
    code: grpc.StatusCode,
    text: str,
    trailing_metadata: tuple[tuple[str, str], ...] = (),
) -> NoReturn:
    """Abort the call with a status code and an error message.

    Args:
        text: The message, which may quote client input. It is truncated, and invalid UTF-8 is
            escaped, because gRPC would otherwise send no response.
    """
    if len(text) > TEXT_CHARS_MAX:
        text = f"{text[:TEXT_CHARS_MAX]}…"
    text = text.encode("utf-8", "backslashreplace").decode("utf-8")
    await context.abort(code, text, trailing_metadata)
