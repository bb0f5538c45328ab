"""Bounds the capacity that a reading of inexact accounts can stand for. It reads no clock.

Such a reading lacks what users have written since they were measured, and includes what they have
deleted. So the ceiling falls only after all trees were measured again, and rises only by an audit.
"""

from typing import Final

from trimast.agent.sandbox.contents import Size

PERIOD_MAX_MS: Final = 1_800_000
"""Even if walks overlap without end, a peak expires after two periods of this length."""


class CapacityCeiling:
    """The peak capacity of two periods. A period ends once all trees were measured within it."""

    def __init__(self, initial: Size) -> None:
        self._previous_peak = Size()
        self._peak = initial
        self._audited = Size()
        self._began_ms: int | None = None

    @property
    def size(self) -> Size:
        return self._peak.at_least(self._previous_peak)

    def record(self, capacity: Size, now_ms: int, outdated_since_ms: int | None) -> None:
        """Record a reading.

        Args:
            outdated_since_ms: The time from which its accounts may lack data, or None.
        """
        capacity = capacity.at_most(self.size)
        if self._began_ms is None:
            self._began_ms = now_ms
        if outdated_since_ms is None:
            self._begin_period(now_ms, previous_peak=Size())
        elif self._began_ms <= max(outdated_since_ms, now_ms - PERIOD_MAX_MS):
            self._begin_period(now_ms, previous_peak=self._peak)
        self._peak = self._peak.at_least(capacity)

    def begin_audit(self, capacity: Size) -> None:
        self._audited = capacity

    def distrust(self, amount: Size) -> None:
        self._audited = self._audited.minus(amount)

    def finish_audit(self, capacity: Size) -> None:
        """Rise to what remains of the capacity from `begin_audit`, unless that has fallen since."""
        self._peak = self._peak.at_least(self._audited.at_most(capacity))

    def lower(self, amount: Size) -> None:
        self._previous_peak = self._previous_peak.minus(amount)
        self._peak = self._peak.minus(amount)

    def _begin_period(self, now_ms: int, previous_peak: Size) -> None:
        self._previous_peak = previous_peak
        self._peak = Size()
        self._began_ms = now_ms
