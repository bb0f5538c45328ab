"""The cluster clock, which each leader continues from the log with its monotonic clock.

An entry carries the leader's wall time and its skew: the wall clock minus the cluster clock. A
record without a skew has 0, so its deadlines keep their meaning.
See docs/decisions/0119-the-cluster-clock.md.

Measure stored deadlines on this clock. Wall clocks are for calendars, certificates and display.
"""

from typing import Final, NewType

from trimast.model.value import Value

WallMs = NewType("WallMs", int)
"""Milliseconds since 1970 by a wall clock, which may be wrong and may jump in either direction.

It is for calendars, certificates and display. The difference of two such times is no duration.
"""

ClusterMs = NewType("ClusterMs", int)
"""Milliseconds on the cluster clock, which never goes backwards and never outruns real time.

It is for deadlines and durations. It began at some wall time, but is not a date.
"""

DRIFT_DIVISOR: Final = 1_000
"""Monotonic clocks differ by at most one part in this many, since NTP slews each by 500 ppm."""


class ClockReading(Value):
    """The clocks of the leader of `epoch` when it proposed a command."""

    epoch: int = 0
    clock_ms: ClusterMs = ClusterMs(0)
    skew_ms: int = 0

    def to_wall(self, clock_ms: int) -> WallMs:
        """Return the wall time to display for a time on the cluster clock."""
        return WallMs(clock_ms + self.skew_ms)


class ClockAnchor(Value):
    """A reading, and the time on a master's monotonic clock at which it applied that command."""

    reading: ClockReading
    applied_ms: int

    def extrapolate(self, now_ms: int) -> ClusterMs:
        """Return a time that the clock of the reading's leader has certainly reached by now."""
        elapsed_ms = max(0, now_ms - self.applied_ms)
        return ClusterMs(self.reading.clock_ms + elapsed_ms - elapsed_ms // DRIFT_DIVISOR)

    def follow(self, reading: ClockReading, now_ms: int) -> ClockAnchor:
        """Return the better one of this anchor and a reading that has just been applied."""
        # A new leader may have lost time. Adding that later would shorten what has begun since.
        is_same_clock = reading.epoch == self.reading.epoch
        if is_same_clock and reading.clock_ms < self.extrapolate(now_ms):
            return self  # The command was delayed or replayed.
        return ClockAnchor(reading, now_ms)
