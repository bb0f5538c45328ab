"""Kills the leader from the web UI to demonstrate a failover, in clusters made by `trimast up`.

`trimast kill-leader` does the same from outside, and needs permission to signal the master. Only
root and the Unix user who runs the master may therefore do it here, and not those in `allow_users`.
"""

import asyncio
import os
import signal
from collections.abc import Callable
from contextvars import ContextVar
from pathlib import Path
from typing import Final

from trimast.edge.allowed_users import allowed_uids, name_of
from trimast.edge.connection_owner import ConnectionOwners

KILL_DELAY_S: Final = 0.1
"""The time allowed for sending the response before the process is killed."""

current_transport: Final[ContextVar[asyncio.BaseTransport | None]] = ContextVar(
    "asking", default=None
)
"""The connection of the browser whose request is being handled."""


class KillRefused(Exception):
    """The leader may not be killed. The message is shown to the user."""


class LeaderKiller:
    """A killer of this master's own process.

    Args:
        local_dir: The directory of the local cluster, or None if the cluster is not local.
    """

    def __init__(
        self,
        local_dir: Path | None,
        end: Callable[[], None] = lambda: os.kill(os.getpid(), signal.SIGKILL),
    ) -> None:
        self.local_dir = local_dir
        self._end = end

    def kill(self) -> None:
        """Kill this process shortly, or raise KillRefused if that is not allowed."""
        if self.local_dir is None:
            raise KillRefused("only the leader of a cluster made by trimast up can be killed here")
        if not _is_owner(current_transport.get()):
            owner = name_of(os.geteuid())
            raise KillRefused(f"only {owner} and root may kill processes of this cluster")
        asyncio.get_running_loop().call_later(KILL_DELAY_S, self._end)


def _is_owner(transport: asyncio.BaseTransport | None) -> bool:
    peer = None if transport is None else transport.get_extra_info("peername")
    if transport is None or peer is None:
        return False
    uid = ConnectionOwners().uid(peer[:2], transport.get_extra_info("sockname")[:2])
    return uid in allowed_uids(())
