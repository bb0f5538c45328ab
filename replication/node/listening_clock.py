"""A clock that stops while this replica cannot read its messages.

Timeouts measure how long a peer has sent nothing. While a long callback blocks the event loop, or
the process waits for a CPU, messages wait unread in the sockets although the peer is healthy. This
clock shortens such a gap, so that the messages are read before a timeout fires. etcd gets the same
effect by dropping ticks while a member is busy.

Safety does not depend on this clock. A leader that was frozen for a minute may consider itself the
leader for one more election timeout, but it commits nothing and serves no read without a quorum.
"""

import math
from collections.abc import Callable


class ListeningClock:
    """A monotonic clock that excludes stalls of the event loop.

    Args:
        now_s: The underlying monotonic clock, in seconds.
        poll_interval_s: The driver reads this clock at least this often, unless it is blocked.
    """

    def __init__(self, now_s: Callable[[], float], *, poll_interval_s: float) -> None:
        self._now_s = now_s
        self._poll_interval_s = poll_interval_s
        # Timers on a busy machine can be this late even if nothing is blocked.
        self._gap_max_s = 1.5 * poll_interval_s
        self._polled_s = now_s()
        self._missed_s = 0.0

    def __call__(self) -> float:
        now_s = self._now_s()
        gap_s = now_s - self._polled_s
        if gap_s > self._gap_max_s:
            self._missed_s += gap_s - self._gap_max_s
        self._polled_s = now_s
        return now_s - self._missed_s

    def next_poll_s(self, deadline_s: float) -> float:
        """Return when to read the clock again, on the underlying clock.

        Args:
            deadline_s: A time on this clock. If it is infinite, so is the result.
        """
        if deadline_s == math.inf:
            return deadline_s
        return min(deadline_s + self._missed_s, self._polled_s + self._poll_interval_s)
