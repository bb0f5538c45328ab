"""Decides when finished sandboxes are measured again. It reads no clock and no disk.

Later tasks of the same user, or an operator, can change the files of a finished task. Until an
audit finds that, it looks like a change of the disk's capacity.
"""

from collections.abc import Callable, Collection
from typing import Final, NamedTuple

from trimast.agent.sandbox.collector.capacity import is_close
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.disk_usage import LOAD_MAX
from trimast.agent.sandbox.sandboxes import SandboxRecord

INTERVAL_MS: Final = 3_000
"""The shortest time between two audits in the background."""
HURRIED_AUDITS: Final = 2
"""A full agent finishes this many without pauses. The first may have begun before it was full."""
URGENT_CHANGE: Final = 0.05
"""An audit precedes deletions only after the capacity has changed by this fraction."""


class _Range(NamedTuple):
    """The lowest and the highest capacity during some time."""

    lowest: Size = Size()
    highest: Size = Size()

    def extend(self, capacity: Size) -> "_Range":
        if not any(self.lowest):
            return _Range(capacity, capacity)
        return _Range(self.lowest.at_most(capacity), self.highest.at_least(capacity))


class AuditSchedule:
    """The progress of the current audit, and the changes of the capacity that none has checked.

    Args:
        sandboxes: A live view of the finished sandboxes.
        on_begin, on_finish: Called before the first walk of an audit, and after its last one.
    """

    def __init__(
        self,
        sandboxes: Collection[SandboxRecord],
        on_begin: Callable[[], None] = lambda: None,
        on_finish: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_begin = on_begin
        self._on_finish = on_finish
        self._sandboxes = sandboxes
        self._remaining: list[SandboxRecord] = []
        self._due_ms = 0
        self._finished_while_full = 0
        self._batch_began_ms: int | None = None
        self._capacity = Size()
        self._at_start = Size()
        self._unchecked = _Range()
        self._since_urgent: _Range | None = None
        """The capacities since `take_urgent`, until that audit ends."""

    @property
    def urgent_change(self) -> Size:
        """The change of the capacity that an unfinished urgent audit is checking, if any."""
        if self._since_urgent is None:
            return Size()
        return self._unchecked.highest.minus(self._unchecked.lowest)

    def is_urgent(self, shortage: Size) -> bool:
        """Return whether the capacity in a scarce unit has changed by `URGENT_CHANGE`."""
        capacities = self._since_urgent or self._unchecked
        amounts = zip(shortage, capacities.lowest, capacities.highest, strict=True)
        return any(
            lacking and lowest < (1 - URGENT_CHANGE) * highest
            for lacking, lowest, highest in amounts
        )

    def record_capacity(self, usual: Size) -> None:
        self._capacity = usual
        self._unchecked = self._unchecked.extend(usual)
        if self._since_urgent is not None:
            self._since_urgent = self._since_urgent.extend(usual)

    def take_batch(
        self, count: int, now_ms: int, *, is_full: bool, is_wanted: bool = False
    ) -> list[SandboxRecord]:
        """Return up to `count` sandboxes that are due. Call `finish_batch` after measuring them.

        Args:
            is_wanted: Whether to begin an audit even if the capacity has not changed.
        """
        if not is_full:
            self._finished_while_full = 0
        is_hurried = is_full and self._finished_while_full < HURRIED_AUDITS
        if self._batch_began_ms is not None or (now_ms < self._due_ms and not is_hurried):
            return []
        if not self._remaining:
            if not is_full and not is_wanted and is_close(*self._unchecked):
                return []
            self._remaining = list(self._sandboxes)
            self._begin()
        batch = self._remaining[-count:]
        del self._remaining[-count:]
        self._batch_began_ms = now_ms
        return batch

    def take_urgent(self, now_ms: int) -> list[SandboxRecord]:
        """Begin a new audit that consists of one batch."""
        self._remaining = []
        if self._batch_began_ms is None:  # The walks of an open batch may miss the latest changes.
            self._batch_began_ms = now_ms
            self._begin()
        self._since_urgent = _Range().extend(self._capacity)
        return list(self._sandboxes)

    def finish_batch(self, now_ms: int) -> None:
        """Record that the open batch, if any, has been measured."""
        began_ms = self._batch_began_ms
        if began_ms is None:
            return
        self._batch_began_ms = None
        self._due_ms = began_ms + LOAD_MAX * (now_ms - began_ms)
        if not self._remaining:
            self._due_ms += INTERVAL_MS
            # A change since the start may be in a sandbox that was measured before it.
            self._unchecked = _Range().extend(self._at_start).extend(self._capacity)
            self._since_urgent = None
            self._finished_while_full += 1
            self._on_finish()

    def _begin(self) -> None:
        self._at_start = self._capacity
        self._on_begin()
