"""Election timeouts that grow with the observed delays, and return to their configured values.

An election replaces a leader that has failed. If all replicas or all links are slow, it only adds
to their work. As with TCP's retransmission timer (RFC 6298), the timeouts therefore stay a multiple
of the recent delays, and double after an attempt that has failed.
"""

import math
from collections import deque
from collections.abc import Callable
from typing import Final

from trimast.replication.config import ReplicationConfig

_MARGIN: Final = 3
"""The minimum election timeout is at least this multiple of a recent delay."""
_SCALE_MAX: Final = 8.0
_HALF_LIFE_S: Final = 10.0
_CPU_WAITS_KEPT: Final = 4


class ElectionTimeouts:
    """The current bounds of the election timeout of one replica.

    Attributes:
        base_min_s, base_max_s: The configured bounds.
        scale: The current multiple of these bounds, from 1 to 8.
    """

    def __init__(self, config: ReplicationConfig, now_s: Callable[[], float]) -> None:
        self.base_min_s: Final = config.election_timeout_min_ms / 1000
        self.base_max_s: Final = config.election_timeout_max_ms / 1000
        self._now_s = now_s
        self._peak_scale = 1.0
        self._peak_s = now_s()
        self._cpu_waits_s = deque([0.0] * _CPU_WAITS_KEPT, maxlen=_CPU_WAITS_KEPT)
        self.scale = 1.0

    @property
    def min_s(self) -> float:
        return self.base_min_s * self.scale

    @property
    def max_s(self) -> float:
        return self.base_max_s * self.scale

    def record_delay(self, delay_s: float) -> None:
        """Record that a message from a live peer was this late."""
        scale = _MARGIN * delay_s / self.base_min_s
        if scale > 1.0:
            self._raise_to(scale)

    def back_off(self) -> None:
        """Double the timeouts, because an election has produced no leader."""
        self._raise_to(2 * self.scale)

    def record_cpu_wait(self, wait_s: float) -> None:
        """Record how long this process waited to run, and let older delays decay.

        If this replica is short of CPU time, its peers may well be. A single pause is forgotten
        after a few calls, so that it does not slow down the next failover.
        """
        self._cpu_waits_s.append(wait_s)
        repeated_wait_s = sorted(self._cpu_waits_s)[-2]
        self.record_delay(repeated_wait_s)
        self._update_scale()

    def _raise_to(self, scale: float) -> None:
        if scale > self._decayed_peak():
            self._peak_scale = min(scale, _SCALE_MAX)
            self._peak_s = self._now_s()
            self._update_scale()

    def _decayed_peak(self) -> float:
        half_lives = (self._now_s() - self._peak_s) / _HALF_LIFE_S
        return self._peak_scale * math.exp2(-half_lives)

    def _update_scale(self) -> None:
        cpu_scale = min(_MARGIN * max(self._cpu_waits_s) / self.base_min_s, _SCALE_MAX)
        self.scale = max(1.0, cpu_scale, self._decayed_peak())
