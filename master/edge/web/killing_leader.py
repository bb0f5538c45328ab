"""Kills the leader from the web page, to show a failover. Only in clusters made by `trimast up`.

`trimast kill-leader` does the same from outside, and needs the right to send signals to the master.
So only root and the user who runs the master may do it here, not the users in `allow_users`.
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

ANSWER_S: Final = 0.1
"""Time to answer the request before the end."""

asking: Final[ContextVar[asyncio.BaseTransport | None]] = ContextVar("asking", default=None)
"""Connection of the browser whose request is being answered."""


class KillRefused(Exception):
    """The text is shown to the user."""


class LeaderKiller:
    """
    Args:
        local_dir: folder of the local cluster; None if this is no local cluster.
    """

    def __init__(
        self,
        local_dir: Path | None,
        end: Callable[[], None] = lambda: os.kill(os.getpid(), signal.SIGKILL),
    ) -> None:
        self.local_dir = local_dir
        self._end = end

    def kill(self) -> None:
        """
        Raises:
            KillRefused
        """
        if self.local_dir is None:
            raise KillRefused("only the leader of a cluster made by trimast up can be killed here")
        if not _is_owner(asking.get()):
            owner = name_of(os.geteuid())
            raise KillRefused(f"only {owner} and root may kill processes of this cluster")
        asyncio.get_running_loop().call_later(ANSWER_S, self._end)


def _is_owner(transport: asyncio.BaseTransport | None) -> bool:
    theirs = None if transport is None else transport.get_extra_info("peername")
    if transport is None or theirs is None:
        return False
    uid = ConnectionOwners().uid(theirs[:2], transport.get_extra_info("sockname")[:2])
    return uid in allowed_uids(())
