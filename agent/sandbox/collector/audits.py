"""Decides when finished sandboxes are measured again. It reads no clock and no disk.

Later tasks of the same user, or an operator, can change the files of a finished task. Until an
audit finds that, it looks like a change of the disk's capacity.
"""

from collections.abc import Collection
from typing import Final

from trimast.agent.sandbox.collector.capacity import is_close
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.disk_usage import LOAD_MAX
from trimast.agent.sandbox.sandboxes import SandboxRecord

INTERVAL_MS: Final = 3_000
"""The shortest time between two audits in the background."""
URGENT_CHANGE: Final = 0.05
"""Deletions wait for an audit only after the capacity has changed by this fraction."""


class AuditSchedule:
    """The progress of the current audit, and the changes of the capacity that none has checked.

    Args:
        sandboxes: A live view of the finished sandboxes.
    """

    def __init__(self, sandboxes: Collection[SandboxRecord]) -> None:
        self._sandboxes = sandboxes
        self._remaining: list[SandboxRecord] = []
        self._due_ms = 0
        self._capacity = Size()
        self._at_start = Size()
        self._lowest = Size()
        self._highest = Size()

    @property
    def unchecked_rise(self) -> Size:
        """The most by which deleted files that still count can have raised the usual capacity."""
        return self._capacity.minus(self._lowest)

    def is_urgent(self, shortage: Size) -> bool:
        """Return whether the capacity in a scarce unit has changed by `URGENT_CHANGE`."""
        amounts = zip(shortage, self._lowest, self._highest, strict=True)
        return any(
            lacking and lowest < (1 - URGENT_CHANGE) * highest
            for lacking, lowest, highest in amounts
        )

    def record_capacity(self, usual: Size) -> None:
        if not any(self._lowest):
            self._lowest = usual
        self._capacity = usual
        self._lowest = self._lowest.at_most(usual)
        self._highest = self._highest.at_least(usual)

    def take_batch(self, count: int, now_ms: int, *, is_full: bool) -> list[SandboxRecord]:
        """Return up to `count` sandboxes that are due. Call `finish_batch` after measuring any."""
        if now_ms < self._due_ms:
            return []
        if not self._remaining and (is_full or not is_close(self._lowest, self._highest)):
            self._remaining = self.take_all()
        batch = self._remaining[-count:]
        del self._remaining[-count:]
        return batch

    def take_all(self) -> list[SandboxRecord]:
        """Begin a new audit that consists of one batch."""
        self._remaining = []
        self._at_start = self._capacity
        return list(self._sandboxes)

    def finish_batch(self, began_ms: int, now_ms: int) -> None:
        self._due_ms = began_ms + LOAD_MAX * (now_ms - began_ms)
        if not self._remaining:
            self._due_ms += INTERVAL_MS
            # A change since the start may be in a sandbox that was measured before it.
            self._lowest = self._at_start.at_most(self._capacity)
            self._highest = self._at_start.at_least(self._capacity)
