"""Allows for the time that thousands of agents need to connect to a master.

A master has none of their streams after a restart, and closes them when its leadership ends.
"""

from collections.abc import Callable
from typing import Final

from trimast.master.server.admission import Admission
from trimast.master.server.leadership import ActiveLeader

WARM_UP_MAX_MS: Final = 300_000
"""Agents that are still missing after this time are probably missing at every master."""
MISSING_MAX: Final = 500
"""The number of agents that can connect while a cold master delays its candidacy."""
ARRIVALS_APART_MAX_MS: Final = 1_000


class WarmUp:
    """Follows how many of the registered agents have a stream to this master.

    Args:
        now_ms: A monotonic clock.
        count_registered: Returns the number of agents that are not marked unreachable.

    Attributes:
        count_connected: Returns the number of agents with a stream, once the master serves them.
    """

    def __init__(self, now_ms: Callable[[], int], count_registered: Callable[[], int]) -> None:
        self.count_connected: Callable[[], int] = lambda: 0
        self._now_ms = now_ms
        self._count_registered = count_registered
        self._started_ms = now_ms()
        self._connected_max = 0
        self._arrived_ms = self._started_ms

    def restart(self) -> None:
        """Begin again, because the streams are being closed."""
        self._started_ms = self._now_ms()
        self._connected_max = 0

    def is_cold(self) -> bool:
        """Return whether another master could probably take over the agents much faster."""
        is_recent = self._now_ms() - self._started_ms < WARM_UP_MAX_MS
        return is_recent and self._count_registered() - self.count_connected() > MISSING_MAX

    def are_agents_arriving(self) -> bool:
        """Return whether the missing agents may only be queueing to be accepted."""
        connected = self.count_connected()
        # Only a new maximum counts, so an agent that keeps reconnecting holds up no deadline.
        if connected > self._connected_max:
            self._connected_max = connected
            self._arrived_ms = self._now_ms()
        is_progressing = self._now_ms() - self._arrived_ms < ARRIVALS_APART_MAX_MS
        return is_progressing and self._count_registered() > max(connected, MISSING_MAX)


def count_streams(admission: Admission, leader: ActiveLeader | None) -> int:
    """Return the number of agents that wait at this master or that its leader knows.

    The links of an earlier epoch may take seconds to close, and do not count.
    """
    if leader is None:
        return admission.waiting
    return admission.backlog + len(leader.state.agents.links)
