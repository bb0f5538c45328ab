"""Measures how long a job's instances run, to decide how many to prefetch."""

from typing import Final

from msgspec import Struct

AHEAD_MS: Final = 300
"""The amount of work to prefetch behind each running instance.

It exceeds the time that a busy machine needs to report an exit, commit it and send the next
instance.
"""
SHORT_MS: Final = 1_000
"""Longer instances are not prefetched, because the gap between them does not matter."""
PREFETCH_DEPTH_MAX: Final = 16
INITIAL_PREFETCH_DEPTH: Final = 2
"""The number of instances to prefetch before their duration is known."""
FIRST_RUNNING_MAX: Final = 16
"""The most running instances for which to prefetch before their duration is known.

If they turn out to be long, the prefetched instances must be revoked.
"""


class Pace(Struct):
    """The measured duration of a job's instances.

    Attributes:
        since_ms: The start of the current measurement.
        finished: The number of instances that have finished since then.
        each_ms: The average duration of an instance, or None until the first one finishes.
    """

    since_ms: int
    finished: int = 0
    each_ms: int | None = None

    def record_finished(self, number: int, running: int, now_ms: int) -> None:
        """Record that `number` instances have finished while `running` ran in parallel."""
        self.finished += number
        # Instances that started together finish together, so measure over a whole wave of them.
        if self.each_ms is None or self.finished >= running:
            self.each_ms = (now_ms - self.since_ms) * max(running, 1) // self.finished
            self.since_ms = now_ms
            self.finished = 0

    def prefetch_depth(self, running: int, left: int) -> int:
        """Return how many instances to prefetch behind each running one.

        Args:
            left: The number of instances that have not started. The last ones are spread evenly.
        """
        left_per_slot = left // max(running, 1)
        if self.each_ms is None:
            is_guess_cheap = (
                running <= FIRST_RUNNING_MAX and left_per_slot > 2 * INITIAL_PREFETCH_DEPTH
            )
            if is_guess_cheap:
                return INITIAL_PREFETCH_DEPTH
            return 0
        if self.each_ms > SHORT_MS:
            return 0
        return min(left_per_slot, PREFETCH_DEPTH_MAX, 1 + AHEAD_MS // max(self.each_ms, 1))
