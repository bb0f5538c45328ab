"""Reports readiness through a ready file and, if NOTIFY_SOCKET is set, through sd_notify."""

import asyncio
import contextlib
import json
import os
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from trimast.process.durable_files import replace_file

_US_IN_S: Final = 1_000_000
_PINGS_PER_PERIOD: Final = 3
"""Pings for each watchdog interval: one may be late, and another lost."""


class SystemdNotify:
    """An sd_notify(3) client, configured by NOTIFY_SOCKET, WATCHDOG_USEC and WATCHDOG_PID."""

    def __init__(self, environment: Mapping[str, str] = os.environ) -> None:
        self._address = environment.get("NOTIFY_SOCKET", "")
        if self._address.startswith("@"):
            self._address = "\0" + self._address[1:]  # An abstract socket name.
        self._every_s = _ping_period_s(environment)
        self._timer: asyncio.TimerHandle | None = None

    def ready(self) -> None:
        """Report readiness, and from now on ping the watchdog from the event loop."""
        self._notify("READY=1")
        if self._address and self._every_s > 0:
            self._ping()

    def stopping(self) -> None:
        """Report the stop. The watchdog stays active, so that a stop cannot hang."""
        self._notify("STOPPING=1")

    def stop(self) -> None:
        """Stop pinging the watchdog."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _ping(self) -> None:
        self._notify("WATCHDOG=1")
        self._timer = asyncio.get_running_loop().call_later(self._every_s, self._ping)

    def _notify(self, text: str) -> None:
        if not self._address:
            return
        # A failed notification is no reason to stop working.
        with (
            contextlib.suppress(OSError),
            socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as sender,
        ):
            sender.setblocking(False)
            sender.sendto(text.encode("ascii"), self._address)


def _ping_period_s(environment: Mapping[str, str]) -> float:
    """Return the ping interval, or 0 if the watchdog is off or watches another process."""
    pid = environment.get("WATCHDOG_PID", "")
    period_us = environment.get("WATCHDOG_USEC", "")
    if not period_us.isdigit() or pid not in {"", str(os.getpid())}:
        return 0.0
    return int(period_us) / _US_IN_S / _PINGS_PER_PERIOD


def write_ready_file(path: Path, **facts: str | bool | None) -> None:
    """Write the file atomically. Raises OSError.

    Args:
        facts: `id` (None if there is none yet), the address `host:port` of each server, and for an
            agent whether a leader has `registered` it since its start, and which of its claims are
            `distrusted`.
    """
    text = json.dumps(facts | {"pid": os.getpid()}) + "\n"
    replace_file(path, text.encode(), draft=path.with_name(f".{path.name}.new"), sync=False)
