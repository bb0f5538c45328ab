"""Lets Mesos clients raise the logging level of this process temporarily.

Mesos levels are numbers: 0 is the configured level, and all others mean debug.
"""

import asyncio
import logging
import re
from typing import Any, Final

from aiohttp import web

from trimast.mesos.calls import Refusal, require
from trimast.model.access import Verb
from trimast.process.logs import set_level

LEVEL_MAX: Final = 2**32 - 1
_SECONDS: Final = {
    "ns": 1e-9,
    "us": 1e-6,
    "ms": 1e-3,
    "secs": 1,
    "mins": 60,
    "hrs": 3_600,
    "days": 86_400,
    "weeks": 604_800,
}
_DURATION: Final = re.compile(rf"(\d{{1,9}}(?:\.\d{{1,9}})?)({'|'.join(_SECONDS)})", re.ASCII)


class LoggingLevel:
    """The logging level of this process. `level` is the number that a client has set."""

    def __init__(self) -> None:
        self.level = 0
        self._usual = logging.INFO
        self._end: asyncio.TimerHandle | None = None

    def change(self, level: int, duration_s: float) -> None:
        """Change the level for a while. Raise Refusal if the client lacks the permission."""
        require(Verb.OPERATE, "set the logging level")
        if self._end is None:
            self._usual = logging.getLogger().level
        else:
            self._end.cancel()
        self.level = level
        if level:
            set_level(logging.DEBUG)
        else:
            set_level(self._usual)
        self._end = asyncio.get_running_loop().call_later(duration_s, self._restore)

    def _restore(self) -> None:
        self.level = 0
        self._end = None
        set_level(self._usual)


LOGGING_LEVEL: Final = LoggingLevel()
"""The logging level is global to the process, like its logs."""


def set_by_call(call: Any) -> web.Response:
    """Handle a SET_LOGGING_LEVEL call to a master or an agent. Raises Refusal."""
    asked = call.set_logging_level
    LOGGING_LEVEL.change(asked.level, asked.duration.nanoseconds / 1e9)
    return web.Response()


async def toggle(request: web.Request) -> web.StreamResponse:
    """Serve `/logging/toggle?level=1&duration=5mins`. Raise Refusal with the messages of Mesos."""
    level = request.query.get("level")
    duration = request.query.get("duration")
    if level is None and duration is None:
        return web.Response(text=f"{LOGGING_LEVEL.level}\n")
    for name, value in (("level", level), ("duration", duration)):
        if value is None:
            raise Refusal(400, f"Expecting '{name}=value' in query.\n")
    assert level is not None
    if re.fullmatch(r"-?\d{1,10}", level, re.ASCII) is None:
        raise Refusal(400, f"Failed to convert '{level[:80]}' to number.\n")
    if not 0 <= int(level) <= LEVEL_MAX:
        raise Refusal(400, f"Invalid level '{level}'.\n")
    parts = _DURATION.fullmatch(duration or "")
    if parts is None:
        raise Refusal(400, "A duration is a number with a unit, like 5mins.\n")
    LOGGING_LEVEL.change(int(level), float(parts[1]) * _SECONDS[parts[2]])
    return web.Response()
